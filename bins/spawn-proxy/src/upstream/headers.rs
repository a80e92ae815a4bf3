//! Header rewriting: which fields the proxy forwards (RFC 9110, 7.6), and which it adds.

use std::net::IpAddr;

use http::{HeaderMap, HeaderValue};
use http1::fields::{Names, is};
use http1::{Fields, Version, framing};

use crate::auth::sessions::{COOKIE, is_token};

/// The key of a write, chosen by the client or by the proxy.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The position of a write in the log.
pub const SPAWN_SEQUENCE: &str = "spawn-sequence";
/// The number of this attempt to deliver a write to this node, from 1.
pub const SPAWN_ATTEMPT: &str = "spawn-attempt";
/// The fencing token of the lease on the node, if several proxies share the log. It only grows.
pub const SPAWN_TERM: &str = "spawn-term";
/// The node that answered.
pub const SPAWN_NODE: &str = "spawn-node";
/// In a read: the write that the node must have applied.
pub const SPAWN_MIN_SEQUENCE: &str = "spawn-min-sequence";
/// In the answer to a read: how many milliseconds the node was behind.
pub const SPAWN_LAG: &str = "spawn-lag";
/// In the answer to a read: it may lack writes that were answered, because this proxy has no leader.
pub const SPAWN_STALE: &str = "spawn-stale";
/// In the log only: [a trailer](super::trailers).
pub const SPAWN_TRAILER: &str = "spawn-trailer";
/// In the log only: the reason phrase of an answer, unless it is the usual one.
pub const SPAWN_REASON: &str = "spawn-reason";

const X_FORWARDED_FOR: &str = "x-forwarded-for";
const X_FORWARDED_PROTO: &str = "x-forwarded-proto";
const X_FORWARDED_HOST: &str = "x-forwarded-host";

/// Hop-by-hop header fields.
static OF_ONE_HOP: Names<9> = Names::new([
    "connection",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    framing::CODING,
    "upgrade",
]);
/// Header fields that a client cannot send to a node, because the proxy sets or consumes them.
static OF_THE_PROXY: Names<10> = Names::new([
    "expect",
    framing::LENGTH,
    SPAWN_SEQUENCE,
    SPAWN_ATTEMPT,
    SPAWN_TERM,
    SPAWN_NODE,
    SPAWN_LAG,
    SPAWN_STALE,
    SPAWN_MIN_SEQUENCE,
    SPAWN_TRAILER,
]);
/// Header fields that the proxy checks or completes in the head of a request. As trailers they would bypass
/// that.
static OF_THE_HEAD: Names<7> = Names::new([
    "cookie",
    "host",
    IDEMPOTENCY_KEY,
    "via",
    X_FORWARDED_FOR,
    X_FORWARDED_HOST,
    X_FORWARDED_PROTO,
]);
static NOTHING: Names<0> = Names::new([]);

/// Removes hop-by-hop fields and those in `also`. `TE: trailers` stays if the sender names `TE` in
/// `Connection`.
fn remove_hop_by_hop<const N: usize>(fields: &mut Fields, also: &Names<N>) {
    let trailers = framing::Options::of(fields).others && remove_named(fields);
    fields.remove_all(&OF_ONE_HOP);
    fields.remove_all(also);
    if trailers {
        fields.push("te", "trailers");
        fields.push("connection", "te");
    }
}

/// Removes the fields that `Connection` names. Returns whether `TE: trailers` was among them.
#[cold]
fn remove_named(fields: &mut Fields) -> bool {
    // `Connection` must not make the proxy remove fields that the request needs.
    let named: Vec<String> =
        fields.list("connection").filter(|name| !name.eq_ignore_ascii_case("host")).map(Into::into).collect();
    let trailers = named.iter().any(|name| name.eq_ignore_ascii_case("te"))
        && fields.list("te").any(|coding| coding.eq_ignore_ascii_case("trailers"));
    fields.retain(|name, _| !named.iter().any(|named| is(name, named)));
    trailers
}

/// The protocols that a request asks to switch to, as `Upgrade` lists them. Protocols that carry further HTTP
/// requests are left out, because writes among those requests would go to one node only.
pub fn requested_upgrade(fields: &Fields, version: Version) -> Option<String> {
    if version != Version::Http11 || !fields.has("upgrade") {
        return None;
    }
    let has_upgrade = fields.list("connection").any(|token| token.eq_ignore_ascii_case("upgrade"));
    let carries_requests = |protocol: &str| {
        let name = protocol.split('/').next().unwrap_or_default().trim_end();
        ["h2c", "h2", "http", "tls"].iter().any(|known| name.eq_ignore_ascii_case(known))
    };
    let protocols = fields.list("upgrade").filter(|_| has_upgrade).filter(|it| !carries_requests(it));
    Some(protocols.collect::<Vec<_>>().join(", ")).filter(|protocols| !protocols.is_empty())
}

/// Whether a request logs in with a scheme that authenticates the connection, and not just this request.
#[inline(always)]
pub fn logs_in_connection(fields: &Fields) -> bool {
    fields.all("authorization").any(is_of_connection)
}

fn is_of_connection(credentials: &[u8]) -> bool {
    let begins = |scheme: &str| credentials.get(..scheme.len()).is_some_and(|start| is(start, scheme));
    ["negotiate", "nego2", "ntlm", "kerberos"].into_iter().any(begins)
}

/// The bytes of a host's name (RFC 3986, 3.2.2), except the comma, which would make it a list.
const IN_NAME: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0u8);
    while byte < 128 {
        table[byte as usize] = byte.is_ascii_alphanumeric()
            || matches!(byte, b'-' | b'.' | b'_' | b'~' | b'!' | b'$'..=b'+' | b';' | b'=');
        byte += 1;
    }
    table
};

/// Whether this is a valid `Host`, which every parser reads as the same host.
pub fn is_host(host: &[u8]) -> bool {
    let (fine, rest) = if let Some(inner) = host.strip_prefix(b"[") {
        let Some(end) = inner.iter().position(|byte| *byte == b']') else { return false };
        let address = std::str::from_utf8(&inner[..end]).ok();
        (address.is_some_and(|text| text.parse::<std::net::Ipv6Addr>().is_ok()), &inner[end + 1..])
    } else {
        let end = host.iter().position(|byte| !IN_NAME[usize::from(*byte)]).unwrap_or(host.len());
        (true, &host[end..])
    };
    let port = |port: &[u8]| port.is_empty() || framing::number(port).is_some_and(|port| port <= 65535);
    fine && (rest.is_empty() || rest.strip_prefix(b":").is_some_and(port))
}

/// Where a request came from.
#[derive(Debug, Clone)]
pub struct Origin {
    /// The client's address, as seen on the connection.
    pub client: HeaderValue,
    /// `http` or `https`.
    pub scheme: HeaderValue,
}

impl Origin {
    /// A client with this address, connected with or without TLS.
    pub fn new(client: IpAddr, tls: bool) -> Self {
        let text = client.to_canonical().to_string();
        Self {
            client: HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static("unknown")),
            scheme: HeaderValue::from_static(if tls { "https" } else { "http" }),
        }
    }
}

/// Prepares the header fields of a client's request for a node, except `Host`. Removes hop-by-hop fields and
/// `Expect`, adds `X-Forwarded-*` and `Via`, and removes forged `Spawn-*` fields.
pub fn prepare_request(fields: &mut Fields, origin: &Origin, version: Version) {
    if fields.has("cookie") {
        remove_login(fields, version == Version::Http2);
    }
    remove_hop_by_hop(fields, &OF_THE_PROXY);
    fields.append(X_FORWARDED_FOR, origin.client.as_bytes());
    if !fields.has(X_FORWARDED_PROTO) {
        fields.push(X_FORWARDED_PROTO, &origin.scheme);
    }
    if !fields.has(X_FORWARDED_HOST) {
        fields.push_copy(X_FORWARDED_HOST, "host");
    }
    let via: &[u8] = match version {
        Version::Http10 => b"1.0 spawn-proxy",
        Version::Http11 => b"1.1 spawn-proxy",
        Version::Http2 => b"2 spawn-proxy",
    };
    fields.append("via", via);
}

/// Removes the API's session cookie. Browsers send cookies to all ports of a host, and this one must not
/// reach the nodes or the log. With `join_cookies`, several fields become one, as HTTP/1.1 requires; HTTP/2
/// may send each cookie in a separate field (RFC 9113, 8.2.3).
fn remove_login(fields: &mut Fields, join_cookies: bool) {
    let is_login = |pair: &&[u8]| {
        let value =
            pair.trim_ascii().strip_prefix(COOKIE.as_bytes()).and_then(|rest| rest.strip_prefix(b"="));
        value.is_some_and(is_token)
    };
    fn pairs(line: &[u8]) -> impl Iterator<Item = &[u8]> {
        line.split(|byte| *byte == b';')
    }
    let has_one = fields.all("cookie").any(|line| pairs(line).any(|pair| is_login(&pair)));
    if !(has_one || join_cookies && fields.all("cookie").nth(1).is_some()) {
        return;
    }
    let kept = |line: &[u8]| {
        let kept = pairs(line).filter(|pair| !is_login(pair)).collect::<Vec<_>>().join(&b';');
        kept.trim_ascii().to_vec()
    };
    let mut lines: Vec<Vec<u8>> = fields.all("cookie").map(kept).filter(|line| !line.is_empty()).collect();
    if join_cookies && !lines.is_empty() {
        lines = vec![lines.join(&b"; "[..])];
    }
    fields.remove("cookie");
    lines.iter().for_each(|line| fields.push("cookie", line));
}

/// Prepares the header fields of a node's answer for a client.
pub fn prepare_answer(fields: &mut Fields) {
    remove_hop_by_hop(fields, &NOTHING);
}

/// Prepares trailers for a node or a client. Removes fields that are only allowed in a head, because some
/// programs merge trailers into the head.
pub fn prepare_trailers(trailers: &HeaderMap) -> HeaderMap {
    let mut fields = Fields::from(trailers);
    fields.retain(|name, _| !OF_ONE_HOP.has(name) && !OF_THE_PROXY.has(name) && !OF_THE_HEAD.has(name));
    fields.to_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&str, &str)]) -> Fields {
        let mut fields = Fields::default();
        pairs.iter().for_each(|(name, value)| fields.push(name, value));
        fields
    }

    fn cookies(fields: &Fields) -> Vec<String> {
        fields.all("cookie").map(|line| String::from_utf8(line.to_vec()).unwrap()).collect()
    }

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let mut map = headers(&[
            ("connection", "close, X-Secret"),
            ("Connection", "keep-alive, host, TE"),
            ("x-secret", "1"),
            ("keep-alive", "timeout=5"),
            ("proxy-authorization", "Basic x"),
            ("te", "gzip, trailers"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "h2c"),
            ("http2-settings", "AAMAAABkAAQCAAAAAAIAAAAA"),
            ("host", "a"),
            ("X-Kept", "1"),
        ]);
        remove_hop_by_hop(&mut map, &NOTHING);
        assert_eq!(map, headers(&[("host", "a"), ("X-Kept", "1"), ("te", "trailers"), ("connection", "te")]));
        let mut map = headers(&[("te", "trailers")]);
        remove_hop_by_hop(&mut map, &NOTHING);
        assert_eq!(map, headers(&[]), "it was for a hop before");
    }

    #[test]
    fn no_upgrade_carries_further_requests() {
        let requested = |connection, upgrade| {
            let map = headers(&[("connection", connection), ("upgrade", upgrade)]);
            requested_upgrade(&map, Version::Http11)
        };
        assert_eq!(requested("keep-alive, Upgrade", "websocket").unwrap(), "websocket");
        assert_eq!(requested("upgrade", "h2c, websocket ,TLS/1.2, x/1").unwrap(), "websocket, x/1");
        for (connection, upgrade) in [
            ("upgrade, http2-settings", "h2c"),
            ("upgrade", "H2C, HTTP/2.0 , tls/1.3,"),
            ("upgrade", ""),
            ("keep-alive", "websocket"),
        ] {
            assert_eq!(requested(connection, upgrade), None, "{connection}: {upgrade}");
        }
        let map = headers(&[("connection", "upgrade"), ("upgrade", "websocket")]);
        assert_eq!(requested_upgrade(&map, Version::Http10), None);
    }

    #[test]
    fn cookies_that_came_one_by_one_travel_in_one_line() {
        let two_cookies = [("cookie", "a=1"), ("cookie", "b=2")];
        let forwarded = |version| {
            let mut map = headers(&two_cookies);
            prepare_request(&mut map, &Origin::new("9.9.9.9".parse().unwrap(), true), version);
            cookies(&map)
        };
        assert_eq!(forwarded(Version::Http2), ["a=1; b=2"]);
        assert_eq!(forwarded(Version::Http11), ["a=1", "b=2"]);
    }

    #[test]
    fn api_login_cookie_is_not_forwarded_to_nodes() {
        let login = format!("spawn={}", "0123456789abcdef".repeat(4));
        let left = |lines: &[&str], version| {
            let mut map = Fields::default();
            lines.iter().for_each(|line| map.push("cookie", line));
            prepare_request(&mut map, &Origin::new("9.9.9.9".parse().unwrap(), true), version);
            cookies(&map)
        };
        for version in [Version::Http11, Version::Http2] {
            assert!(left(&[&login], version).is_empty());
            assert_eq!(left(&[&format!("a=1; {login}; b=2")], version), ["a=1; b=2"]);
            assert_eq!(left(&[&format!("{login}; b=2")], version), ["b=2"]);
            // Services may use a cookie of the same name for something else.
            for own in ["spawn=1; a=2", &format!("x{login}"), &format!("{login}0")] {
                assert_eq!(left(&[own], version), [own]);
            }
        }
        assert_eq!(left(&["a=1", &login, "b=2"], Version::Http11), ["a=1", "b=2"]);
    }

    #[test]
    fn forwarding_headers_are_appended_and_ours_cannot_be_forged() {
        let mut map = headers(&[
            ("host", "shop"),
            ("x-forwarded-for", "1.1.1.1"),
            ("x-forwarded-for", "2.2.2.2"),
            ("via", "1.0 edge"),
            ("expect", "100-continue"),
            ("spawn-sequence", "7"),
            ("spawn-attempt", "9"),
            ("spawn-term", "9"),
            ("spawn-node", "h:1"),
            ("spawn-lag", "9"),
            ("spawn-min-sequence", "9"),
        ]);
        let origin = Origin::new("::ffff:9.9.9.9".parse().unwrap(), false);
        prepare_request(&mut map, &origin, Version::Http11);
        assert_eq!(
            map,
            headers(&[
                ("host", "shop"),
                ("x-forwarded-for", "1.1.1.1, 2.2.2.2, 9.9.9.9"),
                ("x-forwarded-proto", "http"),
                ("x-forwarded-host", "shop"),
                ("via", "1.0 edge, 1.1 spawn-proxy"),
            ])
        );
    }

    #[test]
    fn a_host_is_a_name_or_an_address_with_or_without_a_port() {
        for good in ["", "h", "h:", "h:80", "10.0.0.1:65535", "[::1]", "[::1]:80", "a_b.c-d%20", "h."] {
            assert!(is_host(good.as_bytes()), "{good}");
        }
        for bad in [
            "a b", "a/b", "a,b", "u@h", "h:x", "h:65536", "h:80:81", "[::1", "[::1]x", "[h]", "::1", "h\\",
            "h?", "h#", "h\u{e9}",
        ] {
            assert!(!is_host(bad.as_bytes()), "{bad}");
        }
    }
}
