//! The encrypted credentials of a unit. Only the machine that has encrypted one can read it. No I/O.

use std::path::{Path, PathBuf};

/// The place in which each machine can have its own version of a credential.
const OWN_STORE: &str = "/etc/credstore.encrypted";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Credential {
    pub(super) name: String,
    /// Its file among this machine's own. Otherwise it is in a file that all machines have alike.
    pub(super) own_file: Option<PathBuf>,
}

impl Credential {
    /// `text` has the unit's file and its drop-ins, in their order. `systemctl show` does not print these options.
    pub(super) fn all_in(text: &str) -> Vec<Self> {
        let mut inline = Vec::new();
        let mut loaded = Vec::new();

        for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
            let value = value.trim();
            let (name, source) = value.split_once(':').unwrap_or((value, value));
            let file = Some(Path::new(OWN_STORE).join(source)).filter(|file| file.starts_with(OWN_STORE));

            match key.trim() {
                "SetCredential" | "SetCredentialEncrypted" if value.is_empty() => inline.clear(),
                "LoadCredential" | "LoadCredentialEncrypted" if value.is_empty() => loaded.clear(),
                "SetCredentialEncrypted" => inline.push(Self { name: name.to_owned(), own_file: None }),
                "LoadCredentialEncrypted" => loaded.push(Self { name: name.to_owned(), own_file: file }),
                _ => {}
            }
        }
        inline.into_iter().chain(loaded).collect()
    }

    /// Why no other machine could start the unit, if that is so.
    pub(super) fn tie_to_machine(&self, unit: &str) -> Option<String> {
        let name = &self.name;
        self.own_file.is_none().then(|| {
            format!(
                "{unit} has the encrypted credential {name}, which only one machine can read: encrypt it on each \
                 machine into {OWN_STORE}/{name}, and load it with LoadCredentialEncrypted={name}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tied(text: &str) -> Vec<bool> {
        Credential::all_in(text).iter().map(|one| one.tie_to_machine("a.service").is_some()).collect()
    }

    #[test]
    fn only_a_credential_in_the_store_of_each_machine_can_be_read_on_all() {
        assert_eq!(tied("SetCredentialEncrypted=key: \\\n  Whxq==\n"), [true]);
        assert_eq!(tied("LoadCredentialEncrypted=key:/etc/app/key.cred"), [true]);
        assert_eq!(tied("LoadCredentialEncrypted=key:/etc/credstore.encrypted/app"), [false]);
        assert_eq!(tied("LoadCredentialEncrypted = key"), [false]);

        assert!(tied("SetCredentialEncrypted=key:a\nSetCredentialEncrypted=\n").is_empty());
        assert!(tied("#SetCredentialEncrypted=key:a\nLoadCredential=key:/etc/key").is_empty());
    }
}
