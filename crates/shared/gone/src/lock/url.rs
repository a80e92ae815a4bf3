//! Parses lock URLs. Errors never show passwords.

use std::path::PathBuf;

#[cfg(feature = "consul")]
use consul_client::ConsulUrl;
#[cfg(feature = "etcd")]
use etcd_gateway::EtcdUrl;
use http_fetch::url::{self, shown};
#[cfg(feature = "redis")]
use redis_link::RedisUrl;

use crate::error::UrlError;

/// Default prefix of keys in Consul and etcd.
const PREFIX: &str = "gone";

/// The stores that are cargo features.
const FEATURES: [&str; 5] = ["consul", "etcd", "kubernetes", "postgres", "redis"];

/// A parsed address.
#[derive(Debug)]
pub(super) enum Parsed {
    #[cfg(feature = "redis")]
    Redis(RedisUrl),
    File(PathBuf),
    #[cfg(feature = "consul")]
    Consul(ConsulUrl),
    #[cfg(feature = "etcd")]
    Etcd(EtcdUrl),
    #[cfg(feature = "kubernetes")]
    Kubernetes(super::KubernetesUrl),
    #[cfg(feature = "postgres")]
    Postgres(Box<super::PostgresUrl>),
}

pub(super) fn parse(url: &str) -> Result<Parsed, UrlError> {
    let split = if url::has_keywords(url) { Some(("postgres", url)) } else { url.split_once(':') };
    let Some((kind, rest)) = split else { return Err(UrlError::NoKind(shown(url))) };
    match kind {
        #[cfg(feature = "consul")]
        "consul" => Ok(Parsed::Consul(ConsulUrl::parse(url, PREFIX)?)),
        #[cfg(feature = "etcd")]
        "etcd" => Ok(Parsed::Etcd(EtcdUrl::parse(url, PREFIX)?)),
        #[cfg(feature = "redis")]
        "redis" | "rediss" => Ok(Parsed::Redis(RedisUrl::parse(url, &mut |_, _| Err(String::new()))?)),
        #[cfg(feature = "kubernetes")]
        "kubernetes" => Ok(Parsed::Kubernetes(super::KubernetesUrl::parse(url)?)),
        #[cfg(feature = "postgres")]
        "postgres" | "postgresql" => Ok(Parsed::Postgres(super::PostgresUrl::parse(url)?.into())),
        _ if FEATURES.iter().any(|feature| kind.starts_with(feature)) && !cfg!(feature = "default") => {
            Err(wrong(url, "this program was built without that store: turn on its feature of `gone`").into())
        }
        "file" => {
            let folder = rest.strip_prefix("//").unwrap_or(rest);
            if folder.is_empty() {
                return Err(wrong(url, "the directory is missing; write file:DIR").into());
            }
            Ok(Parsed::File(PathBuf::from(folder)))
        }
        _ if kind.chars().all(|c| c.is_ascii_alphanumeric()) && !kind.is_empty() && !kind.contains('.') => {
            // A host and port without a scheme, such as `localhost:6379`, looks like a scheme too.
            let host = !rest.starts_with("//") && rest.parse::<u16>().is_ok();
            Err(if host { UrlError::NoKind(shown(url)) } else { UrlError::UnknownKind(kind.to_owned()) })
        }
        _ => Err(UrlError::NoKind(shown(url))),
    }
}

fn wrong(url: &str, what: impl Into<String>) -> url::UrlError {
    url::UrlError::new(url, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redis_url(url: &str) -> RedisUrl {
        match parse(url) {
            Ok(Parsed::Redis(redis)) => redis,
            other => panic!("{url}: {other:?}"),
        }
    }

    #[test]
    fn every_form_is_read_and_shown_without_its_password() {
        let plain = redis_url("redis://127.0.0.1");
        assert_eq!((plain.hosts, plain.db, plain.tls), (vec![("127.0.0.1".into(), 6379)], 0, false));
        let full = redis_url("rediss://me:s%40cret@[::1]:7000/3");
        assert_eq!((full.user.as_deref(), full.password.as_deref()), (Some("me"), Some("s@cret")));
        assert_eq!(full.to_string(), "rediss://[::1]:7000/3");
        assert!(!format!("{full:?}").contains("cret"));
        let sentinel = redis_url("redis://:pw@a,b:5000/1?sentinel=mymaster");
        assert_eq!(sentinel.hosts, [("a".into(), 26379), ("b".into(), 5000)]);
        assert_eq!(sentinel.to_string(), "redis://a:26379,b:5000/1?sentinel=mymaster");
        let Ok(Parsed::Consul(consul)) = parse("consul://h/team/jobs?dc=east&tls=1") else { panic!() };
        assert_eq!(consul.to_string(), "consul://h:8500/team/jobs?dc=east&tls=1");
        let Ok(Parsed::Consul(consul)) = parse("consul://[::1]:80") else { panic!() };
        assert_eq!(consul.to_string(), "consul://[::1]:80/gone");
        let Ok(Parsed::Etcd(etcd)) = parse("etcd://a,b:99,[::1]/p/q/?tls=1") else { panic!() };
        assert_eq!(etcd.to_string(), "etcd://a:2379,b:99,[::1]:2379/p/q?tls=1");
        let Ok(Parsed::Postgres(postgres)) = parse("postgresql://me:secret@a,b:1?sslmode=require") else {
            panic!()
        };
        assert_eq!(format!("{postgres:?}"), "PostgresUrl(postgres://a:5432,b:1/me)");
        assert!(url::has_password("redis://:pw@host") && !url::has_password("redis://me@host:1/"));
        assert!(
            matches!(parse("file:/var/lib/gone"), Ok(Parsed::File(path)) if path.as_os_str() == "/var/lib/gone")
        );
    }

    #[test]
    fn invalid_urls_are_refused_without_showing_the_password() {
        for (url, part) in [
            ("127.0.0.1:6379", "is not a lock"),
            ("localhost:6379", "is not a lock"),
            ("localhost", "is not a lock"),
            ("zk://h:2181", "unknown lock scheme \"zk\""),
            ("consul:h:8500", "//HOST:PORT"),
            ("consul://", "not HOST:PORT"),
            ("consul://a,b", "one agent"),
            ("consul://u:topsecret@a", "token-file"),
            ("consul://a?ca=/dev/null", "tls=1"),
            ("consul://a?tls=1&cert=/dev/null", "go together"),
            ("consul://a?token=topsecret", "the option \"token\""),
            ("consul://a?token-file=/nonexistent", "reading /nonexistent"),
            ("consul://a/x//y", "empty part"),
            ("etcd://", "not HOST:PORT"),
            ("etcd://a,,b", "not HOST:PORT"),
            ("etcd://u@a", "go together"),
            ("etcd://u:topsecret@a?frob", "the option \"frob\""),
            ("etcd://a?tls=2", "tls=1"),
            ("etcd://a?ca=/dev/null", "tls=1"),
            ("etcd://a?frob", "the option \"frob\""),
            ("postgres://u:topsecret@h?table=a;b", "SCHEMA.NAME"),
            ("postgres://u:topsecret@h?sslmode=on", "sslmode is not one of"),
            ("postgres://u:topsecret@h?password-file=/dev/null", "twice"),
            ("postgres://u:topsecret@h?frob=1", "the option \"frob\""),
            ("postgres://u@h?password=a&topsecret", "an option is neither"),
            ("host=h password=a topsecret", "single quotes"),
            (
                "host=h max_protocol_version=latest min_protocol_version=3.2",
                "min_protocol_version=3.2 is not supp",
            ),
            ("host=h password=topsecret sslcrl=/a", "sslcrl=/a is not supported"),
            ("host=a,b port=1,2,3 password=topsecret", "one port for all hosts"),
            ("host=h target_session_attrs=standby", "takes writes"),
            ("kubernetes://Jobs?server=h", "kubernetes://NAMESPACE"),
            ("kubernetes://jobs?token=topsecret", "the option \"token\""),
            ("redis:host", "//HOST:PORT"),
            ("redis://u:topsecret@host:x", "not HOST:PORT"),
            ("redis://u:topsecret@a,b", "sentinel=NAME"),
            ("redis://u:topsecret@a/x", "not a database number"),
            ("redis://u:topsecret@a?frob=1", "the option \"frob\""),
            ("redis://a?ca=/dev/null", "rediss://"),
            ("rediss://a?cert=/dev/null", "go together"),
            ("rediss://a?ca=/nonexistent/ca.pem", "reading /nonexistent/ca.pem"),
            ("redis://", "not HOST:PORT"),
            ("redis://[::1", "not HOST:PORT"),
            ("file:", "the directory is missing"),
        ] {
            let error = parse(url).expect_err(url).to_string();
            assert!(error.contains(part), "{url}: {error}");
            assert!(!error.contains("topsecret"), "{url}: {error}");
        }
    }
}
