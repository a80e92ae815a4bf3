//! What `sslmode` and its files ask of a connection.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use http_fetch::pem;
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::version::{TLS12, TLS13};
use tokio_postgres::config::SslMode;

use super::conninfo::{Options, at_home};
use super::verifier::{Check, Verifier};

#[derive(Clone)]
pub(super) struct Protection {
    /// How to connect, and how to try again if the server has refused that.
    pub(super) modes: &'static [SslMode],
    pub(super) client: ClientConfig,
    /// TLS begins without asking the server first.
    pub(super) is_direct: bool,
}

impl Protection {
    /// `given` are the options of the address itself. One that is `of_0_2` has always trusted the system's CAs.
    pub(super) fn of(options: &Options, given: &Options, of_0_2: bool) -> Result<Self, String> {
        let get = |name: &str| options.get(name).map(String::as_str);
        // As in libpq, a file that does not exist is no mistake unless the address itself names it.
        let file = |name: &str, usual: &str| match get(name).map(PathBuf::from) {
            Some(path) => Some(path).filter(|path| given.contains_key(name) || path.exists()),
            None => at_home(&format!(".postgresql/{usual}")),
        };
        let is_system = get("sslrootcert") == Some("system");
        let mode = get("sslmode").unwrap_or(if is_system { "verify-full" } else { "prefer" });
        let modes: &[SslMode] = match mode {
            "disable" => &[SslMode::Disable],
            "allow" => &[SslMode::Disable, SslMode::Require],
            "prefer" => &[SslMode::Prefer, SslMode::Disable],
            "require" | "verify-ca" | "verify-full" => &[SslMode::Require],
            _ => {
                return Err(
                    "sslmode is not one of disable, allow, prefer, require, verify-ca and verify-full".into(),
                );
            }
        };
        let (is_on, is_required) = (mode != "disable", modes == [SslMode::Require]);
        let roots = file("sslrootcert", "root.crt").filter(|_| is_on && !is_system);
        let check = match (mode, &roots) {
            // Anybody can get a certificate from one of the system's CAs, so only the name says anything then.
            ("verify-full", _) | ("verify-ca", None) => Check::Name,
            (_, None) if is_system => Check::Name,
            (_, None) => Check::Nothing,
            (_, Some(_)) => Check::Issuer,
        };
        if let (Some(path), None, Check::Name) = (get("sslrootcert").filter(|_| !is_system), &roots, check) {
            return Err(format!("the root certificate {path} does not exist"));
        }
        if let (Some(list), Some(_)) = (at_home(".postgresql/root.crl").filter(|_| !of_0_2), &roots) {
            return Err(format!(
                "lists of revoked certificates are not supported, and {} is one",
                list.display()
            ));
        }
        let with_system = is_required && (roots.is_none() || of_0_2 && !given.contains_key("sslrootcert"));
        let roots = roots.map(|path| read(&path, pem::certificates)).transpose()?.unwrap_or_default();
        // `require` used to check everything, so its users are told what is no longer checked.
        let verifier = Verifier::new(roots, with_system, check, is_required);

        let least = get("ssl_min_protocol_version").map(str::to_ascii_lowercase);
        let most = get("ssl_max_protocol_version").map(str::to_ascii_lowercase);
        let versions = [("tlsv1.2", &TLS12), ("tlsv1.3", &TLS13)].into_iter().filter(|(name, _)| {
            least.as_deref().is_none_or(|least| *name >= least)
                && most.as_deref().is_none_or(|most| *name <= most)
        });
        let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&versions.map(|(_, version)| version).collect::<Vec<_>>())
            .map_err(
                |_| "ssl_min_protocol_version and ssl_max_protocol_version allow neither TLSv1.2 nor TLSv1.3",
            )?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let certificate =
            file("sslcert", "postgresql.crt").filter(|_| is_on && get("sslcertmode") != Some("disable"));
        let mut client = match (certificate, file("sslkey", "postgresql.key")) {
            (None, _) => builder.with_no_client_auth(),
            (Some(_), None) => return Err("sslcert and sslkey go together".to_owned()),
            (Some(chain), Some(key)) => {
                let (chain, key) = (read(&chain, pem::certificates)?, read(&key, pem::private_key_or_der)?);
                builder.with_client_cert_resolver(pem::identity(chain, &key)?)
            }
        };
        let is_direct = get("sslnegotiation") == Some("direct");
        if is_direct && !is_required {
            return Err("sslnegotiation=direct needs sslmode=require or more".to_owned());
        }
        client.enable_sni = get("sslsni") != Some("0");
        client.alpn_protocols = is_direct.then(|| b"postgresql".to_vec()).into_iter().collect();
        Ok(Self { modes, client, is_direct })
    }
}

fn read<T>(path: &Path, parse: impl Fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let content = pem::read(path).map_err(|error| format!("reading {}: {error}", path.display()))?;
    parse(&content).map_err(|what| format!("{} {what}", path.display()))
}
