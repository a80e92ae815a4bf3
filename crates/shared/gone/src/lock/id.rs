//! The id of a lease, and its form in keys and file names.
//!
//! **An encoded id has only letters, digits and `%`.** So a driver can append a suffix such as `-register` or `.lock`,
//! and the result is never the name of another id.

use std::fmt;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const MAX_ID_BYTES: usize = 200;

/// The id of a lease: 1 to 200 bytes without control characters.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Id(String);

impl Id {
    /// Validates an id.
    ///
    /// # Errors
    /// A message that says why it is invalid.
    pub fn new(id: &str) -> Result<Self, String> {
        if id.is_empty() || id.len() > MAX_ID_BYTES || id.chars().any(char::is_control) {
            let beginning: String = id.chars().take(40).collect();
            return Err(format!(
                "invalid id {beginning:?}: must be 1 to {MAX_ID_BYTES} bytes long, without control characters"
            ));
        }

        Ok(Self(id.to_owned()))
    }

    /// The id as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The id as part of a key or a file name: percent-encoded except for letters and digits.
    pub(super) fn encoded(&self) -> String {
        utf8_percent_encode(&self.0, NON_ALPHANUMERIC).to_string()
    }

    /// The inverse of [`Self::encoded`]. `None` for a name that no id has, such as that of a register.
    pub(super) fn decode(name: &str) -> Option<Self> {
        let id = Self::new(&percent_decode_str(name).decode_utf8().ok()?).ok()?;
        (id.encoded() == name).then_some(id)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
