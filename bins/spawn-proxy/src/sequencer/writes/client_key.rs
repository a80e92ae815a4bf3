//! Decides which requests with the same `Idempotency-Key` are repetitions of each other. Pure.
//!
//! Credentials are not part of a key's scope, but of what must match within it. So a request with other
//! credentials is refused, and does not become a second write: its token may only have been renewed.

use http1::RequestHead;
use http1::fields::is;
use sha2::{Digest as _, Sha256};
use update_log::{ClientKey, Digest};

/// Parts of the names of header fields that say who sends a request: `Authorization`, `X-Api-Key`, or what a
/// gateway in front of us has verified. Too many only cost a retry its answer; too few give it to a stranger.
const CREDENTIALS: [&str; 8] =
    ["auth", "token", "api-key", "apikey", "secret", "session", "client-cert", "-user"];

/// The key of a request with this `id`, digest of its body, and client certificate.
pub(super) fn of(head: &RequestHead, id: &str, body: Digest, certificate: &[u8]) -> ClientKey {
    let scope = digest([head.method.as_str(), &head.target, id].map(str::as_bytes));
    let mut credentials: Vec<(String, &[u8])> = Vec::new();
    for (name, value) in head.fields.iter() {
        let lower = String::from_utf8_lossy(name).to_ascii_lowercase();
        if is(name, "cookie") {
            // HTTP/1.1 and HTTP/2 split cookies into lines differently.
            credentials
                .extend(value.split(|byte| *byte == b';').map(|pair| (lower.clone(), pair.trim_ascii())));
        } else if CREDENTIALS.iter().any(|part| lower.contains(part)) {
            credentials.push((lower, value));
        }
    }
    // The sort is stable: services take the first or the last of several values, so their order counts.
    credentials.sort_by(|(a, _), (b, _)| a.cmp(b));
    let credentials = credentials.iter().flat_map(|(name, value)| [name.as_bytes(), value]);
    let bound = digest([&scope, &body, certificate].into_iter().chain(credentials));
    ClientKey { scope, body: bound, legacy_body: Some(body) }
}

fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    short(hash)
}

/// The first half of a hash.
pub(super) fn short(hash: Sha256) -> Digest {
    let whole: [u8; 32] = hash.finalize().into();
    let mut half = [0; 16];
    half.copy_from_slice(&whole[..16]);
    half
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(fields: &str, certificate: &[u8]) -> ClientKey {
        let head = format!("POST /a HTTP/1.1\r\n{fields}\r\n\r\n");
        let limits = http1::HeadLimits { bytes: 1024, fields: 9 };
        of(&RequestHead::parse(head.as_bytes(), limits).unwrap().unwrap().0, "k", [1; 16], certificate)
    }

    #[test]
    fn only_the_same_credentials_match() {
        let ann = key("Authorization: ann\r\nCookie: a=1; b=2", b"ann");
        assert_eq!(ann, key("cookie: a=1\r\nUser-Agent: x\r\ncookie: b=2\r\nauthorization: ann", b"ann"));
        for other in [
            key("Authorization: ben\r\nCookie: a=1; b=2", b"ann"),
            key("Authorization: ann\r\nCookie: a=1; b=3", b"ann"),
            key("Authorization: ann\r\nCookie: a=1; b=2", b"ben"),
            key("Authorization: ann\r\nCookie: a=1; b=2\r\nX-API-Key: ben", b"ann"),
            key("Authorization: ann\r\nCookie: a=1; b=2\r\nX-Forwarded-User: ben", b"ann"),
            key("Host: h", b""),
        ] {
            assert!(other.scope == ann.scope && other.body != ann.body);
        }
    }

    #[test]
    fn keys_of_earlier_releases_are_found_but_never_made() {
        let anonymous = key("Host: h", b"");
        assert_eq!(anonymous.scope, [99, 10, 244, 49, 82, 132, 51, 161, 15, 200, 81, 80, 194, 246, 147, 19]);
        assert!(anonymous.legacy_body == Some([1; 16]) && anonymous.body != [1; 16]);
    }
}
