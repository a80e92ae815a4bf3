//! The bearer token that an API requires.
use std::fmt;
use std::path::Path;

use http::header::{self, HeaderMap};
use sha2::{Digest, Sha256};

/// Minimum length of a token: a shorter one could be guessed.
const MIN_LENGTH: usize = 16;

/// A static bearer token. Only its digest is kept.
#[derive(Clone, PartialEq, Eq)]
pub struct Token([u8; 32]);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

impl Token {
    /// Reads the token from a file with [`text_file::secret::token`].
    ///
    /// # Errors
    /// A message that names the file, if it cannot be read or the token is shorter than 16 characters.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = text_file::secret::token(path).map_err(|error| error.to_string())?;
        if text.len() < MIN_LENGTH {
            return Err(format!("{}: the token must have at least {MIN_LENGTH} characters", path.display()));
        }
        Ok(Self::new(&text))
    }

    /// Hashes `text`, without checking its length.
    pub fn new(text: &str) -> Self {
        Self(Sha256::digest(text).into())
    }

    /// Whether the request has exactly one `Authorization` header, and it is `Bearer TOKEN`.
    pub fn is_in(&self, headers: &HeaderMap) -> bool {
        let mut given = headers.get_all(header::AUTHORIZATION).iter();
        let (Some(value), None) = (given.next(), given.next()) else { return false };
        let text = std::str::from_utf8(value.as_bytes()).ok();
        let Some((scheme, token)) = text.and_then(|text| text.split_once(' ')) else { return false };
        scheme.eq_ignore_ascii_case("bearer") && self.is_same(&Self::new(token.trim()))
    }

    /// Compares the digests in constant time, so that timing reveals nothing about the token.
    fn is_same(&self, other: &Self) -> bool {
        let add = |difference, (a, b): (&u8, &u8)| std::hint::black_box(difference | (a ^ b));
        self.0.iter().zip(&other.0).fold(0, add) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_compared_whole() {
        let token = Token::new("0123456789abcdef");
        let value = |text: &str| header::HeaderValue::from_bytes(text.as_bytes()).expect("a value");
        let given = |values: &[&str]| {
            token.is_in(&values.iter().map(|text| (header::AUTHORIZATION, value(text))).collect())
        };
        let other = [(header::AUTHORIZATION, value("Bearer pässwort-0123456789"))];
        assert!(Token::new("pässwort-0123456789").is_in(&other.into_iter().collect()));
        for value in ["Bearer 0123456789abcdef", "bearer  0123456789abcdef"] {
            assert!(given(&[value]), "{value}");
            assert!(!given(&[value, value]), "twice");
        }
        for value in
            ["Bearer 0123456789abcde", "Bearer ", "Bearer", "0123456789abcdef", "Basic 0123456789abcdef"]
        {
            assert!(!given(&[value]), "{value}");
        }
        assert!(!given(&[]));
    }

    #[test]
    fn token_is_read_from_a_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("token");
        std::fs::write(&path, "# of the monitoring\n0123456789abcdef\n").expect("written");
        assert_eq!(Token::read(&path), Ok(Token::new("0123456789abcdef")));
        std::fs::write(&path, "short\n").expect("written");
        assert!(Token::read(&path).is_err_and(|error| error.contains("at least 16 characters")));
        assert!(Token::read(&dir.path().join("none")).is_err_and(|error| error.contains("none: ")));
    }
}
