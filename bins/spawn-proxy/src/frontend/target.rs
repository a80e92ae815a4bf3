//! Validates and normalizes the `Host` and the target of a request.

use http::{Method, StatusCode};
use http1::Version;
use http1::head::RequestHead;

use crate::config::rules;
use crate::refusal::Refusal;
use crate::upstream::headers;

/// Checks that a request is for exactly one host, and converts it to origin form without changing the bytes
/// of the path. If the target is an absolute URL, its host replaces the header (RFC 9112, 3.2).
pub(super) fn normalize(head: &mut RequestHead) -> Result<(), Refusal> {
    if head.method == Method::CONNECT {
        let info = "This is a reverse proxy; it does not open tunnels";
        return Err(Refusal::new(StatusCode::NOT_IMPLEMENTED, "CONNECT is not served", info).closing());
    }
    let bad = |what: &str| {
        Refusal::new(StatusCode::BAD_REQUEST, "The request names no single host", what).closing()
    };
    let mut hosts = head.fields.all("host");
    let (host, another) = (hosts.next(), hosts.next());
    if another.is_some() {
        return Err(bad("Host was sent more than once"));
    }
    if host.is_some_and(|host| !headers::is_host(host)) {
        return Err(bad("Host must be a name or an address, with an optional port"));
    }
    if host.is_none() && head.version != Version::Http10 {
        return Err(bad("HTTP/1.1 requires a Host header"));
    }
    drop(hosts);
    if head.target.starts_with('/') {
        return Ok(());
    }
    let own = head.target.clone();
    let url = own.split_once("://");
    if let Some((scheme, rest)) = url.filter(|(scheme, _)| !scheme.contains(['/', '?'])) {
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let host = rest[..end].rsplit('@').next().unwrap_or_default();
        let known = ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known));
        if !known || host.is_empty() || !headers::is_host(host.as_bytes()) {
            return Err(bad("The target URL has an invalid scheme or host"));
        }
        head.fields.set("host", host);
        head.target = match &rest[end..] {
            "" if head.method == Method::OPTIONS => "*".into(),
            path if path.starts_with('/') => path.into(),
            // `http://h?x=1` asks for the root.
            query => format!("/{query}").into(),
        };
    } else if &*own == "*" && head.method != Method::OPTIONS {
        return Err(bad("The target * is only allowed with OPTIONS"));
    } else if &*own != "*" {
        return Err(bad("The target must begin with a slash or be an absolute URL"));
    }
    Ok(())
}

/// A service that serves its directory would hand out a wrapper's files, which include replaced data, or change them.
pub(super) fn check_spares_wrapper(head: &RequestHead) -> Result<(), Refusal> {
    let names_its_folder = |target: &str| {
        rules::normalized(rules::path(target)).split('/').any(|segment| segment == beside::OWN_FOLDER)
    };

    if names_its_folder(&head.target) || head.fields.text("destination").is_some_and(names_its_folder) {
        let info = format!("The name {} is reserved for the wrappers of the nodes", beside::OWN_FOLDER);
        return Err(Refusal::new(StatusCode::NOT_FOUND, "The path is not served", info).closing());
    }
    Ok(())
}
