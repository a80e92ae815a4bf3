//! Secrets that nodes share: the first is used, all are accepted.

use std::path::Path;

use zeroize::Zeroizing;

use crate::error::KeyringError;
use crate::identity::derive::Master;

/// Shortest secret, in bytes.
const SHORTEST: usize = 16;
/// Maximum number of secrets in a keyring.
const MOST: usize = 16;

/// The keys derived from the shared secrets, in the same order.
#[derive(Debug, Clone)]
pub struct Keyring {
    pub(super) masters: Vec<Master>,
}

impl Keyring {
    /// Builds a keyring from these secrets. Takes about 20 ms for each.
    ///
    /// # Errors
    ///
    /// When there are no secrets or more than 16, or one is shorter than 16 bytes or listed twice. Errors
    /// number the secrets from 1, as if each were a line.
    pub fn new<S: AsRef<str>>(secrets: impl IntoIterator<Item = S>) -> Result<Self, KeyringError> {
        let secrets = secrets.into_iter().map(|secret| Zeroizing::new(secret.as_ref().to_owned()));
        Self::of((1..).zip(secrets).collect())
    }

    /// Parses the text of a secret file: one secret per line, trimmed. Empty lines and lines that begin with
    /// `#` are skipped.
    ///
    /// # Errors
    ///
    /// As [`Keyring::new`].
    pub fn parse(text: &str) -> Result<Self, KeyringError> {
        let secrets = text_file::secret::all(text);
        Self::of(secrets.map(|(line, secret)| (line, Zeroizing::new(secret.to_owned()))).collect())
    }

    /// Reads and parses a secret file.
    ///
    /// # Errors
    ///
    /// When the file cannot be read or other users can read or change it, and as [`Keyring::new`].
    pub fn read(path: &Path) -> Result<Self, KeyringError> {
        Self::parse(&Self::text(path)?)
    }

    /// Reads the text of a private secret file, for [`Keyring::parse`].
    ///
    /// # Errors
    ///
    /// When the file cannot be read, or other users can read or change it.
    pub fn text(path: &Path) -> Result<Zeroizing<String>, KeyringError> {
        Ok(text_file::secret::private_text(path)?)
    }

    fn of(secrets: Vec<(usize, Zeroizing<String>)>) -> Result<Self, KeyringError> {
        if secrets.is_empty() {
            return Err(KeyringError::Empty);
        }
        if secrets.len() > MOST {
            return Err(KeyringError::TooMany(MOST));
        }
        for (at, (line, secret)) in secrets.iter().enumerate() {
            if secret.len() < SHORTEST {
                return Err(KeyringError::Short { line: *line, bytes: secret.len() });
            }
            if let Some((first, _)) = secrets[..at].iter().find(|(_, earlier)| earlier == secret) {
                return Err(KeyringError::Twice { line: *line, first: *first });
            }
        }
        let master = |(line, secret): &(usize, Zeroizing<String>)| {
            let failed =
                |error: argon2::Error| KeyringError::Derivation { line: *line, reason: error.to_string() };
            Master::new(secret).map_err(failed)
        };
        Ok(Self { masters: secrets.iter().map(master).collect::<Result<_, _>>()? })
    }

    /// How many secrets it has.
    pub fn len(&self) -> usize {
        self.masters.len()
    }

    /// Always false: a keyring has at least one secret.
    pub fn is_empty(&self) -> bool {
        self.masters.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_has_a_secret_a_line() {
        let ring = Keyring::parse("# the ring\n\n  a secret of many bytes  \nand another of many\n").unwrap();
        assert_eq!(ring.len(), 2);
        let same = Keyring::new(["a secret of many bytes"]).unwrap();
        assert_eq!(same.masters[0].pair("x").unwrap().public(), ring.masters[0].pair("x").unwrap().public());
    }

    #[test]
    fn each_kind_of_bad_ring_is_named() {
        for none in ["# nothing\n", "#a-secret-of-many-bytes\n"] {
            assert!(matches!(Keyring::parse(none), Err(KeyringError::Empty)), "{none}");
        }
        assert!(matches!(Keyring::parse("\nshort\n"), Err(KeyringError::Short { line: 2, bytes: 5 })));
        let twice = "a secret of many bytes\n\na secret of many bytes\n";
        assert!(matches!(Keyring::parse(twice), Err(KeyringError::Twice { line: 3, first: 1 })));
        let many: Vec<String> = (0..17).map(|at| format!("a secret of many bytes {at}")).collect();
        assert!(matches!(Keyring::new(many), Err(KeyringError::TooMany(16))));
    }

    #[test]
    fn a_file_that_others_may_read_is_refused() {
        let folder = testkit::TempDir::new();
        let path = folder.write("secret", "a secret of many bytes\n");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(Keyring::read(&path), Err(KeyringError::Exposed { mode: 0o644, .. })));
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(Keyring::read(&path).unwrap().len(), 1);
    }
}
