//! The gateway's JSON encoding: numbers as strings, bytes as base64, zero values omitted.

use std::fmt::Display;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

#[derive(Deserialize)]
#[serde(untagged)]
enum Number<T> {
    Text(String),
    Plain(T),
}

/// For `deserialize_with`; use it with `default`.
pub(crate) fn number<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + FromStr<Err: Display>,
{
    match Number::deserialize(from)? {
        Number::Plain(number) => Ok(number),
        Number::Text(text) => text.parse().map_err(D::Error::custom),
    }
}

/// For `deserialize_with`; use it with `default`.
pub(crate) fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    STANDARD.decode(String::deserialize(from)?).map_err(D::Error::custom)
}

pub(crate) fn encoded(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

/// The end of the range of all keys that begin with `prefix`.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return end;
        }
        end.pop();
    }
    // All keys.
    vec![0]
}

/// The header of every response.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Header {
    #[serde(rename = "cluster_id", default, deserialize_with = "number")]
    pub(crate) cluster: u64,
    #[serde(rename = "member_id", default, deserialize_with = "number")]
    pub(crate) member: u64,
    #[serde(default, deserialize_with = "number")]
    pub(crate) revision: i64,
}

#[cfg(test)]
mod tests {
    use super::after_prefix;

    #[test]
    fn the_end_of_a_prefix_is_the_next_key_that_does_not_begin_with_it() {
        assert_eq!(after_prefix(b"a/"), b"a0");
        assert_eq!(after_prefix(&[b'a', 255, 255]), b"b");
        assert_eq!(after_prefix(&[255]), [0]);
        assert_eq!(after_prefix(b""), [0]);
    }
}
