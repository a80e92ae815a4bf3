//! Reads secret files (passwords, tokens, shared secrets) by the same rules in every daemon.
//!
//! A secret is one line. Surrounding white space, empty lines and `#` comments are ignored. If a line could
//! be either a comment or the secret, the file is rejected.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path};

use zeroize::Zeroizing;

use crate::{Error, invalid, text_of};

/// Largest file, in bytes.
const LARGEST: u64 = 64 * 1024;
/// The mode bits of everybody but the owner.
const OTHERS: u32 = 0o077;
const GROUP_READS: u32 = 0o040;

/// Reads the secret of a file with [`only`]; empty if there is none.
///
/// # Errors
/// Any [`Error`] except `Exposed`: permissions are not checked.
pub fn read(path: &Path) -> Result<Zeroizing<String>, Error> {
    let text = text_of(File::open(path), path, LARGEST)?;
    let secret = only(&text).map_err(|unclear| invalid(path, unclear))?;
    Ok(Zeroizing::new(secret.to_owned()))
}

/// Reads a token. Unlike for a password, surrounding quotes and a trailing comment are rejected.
///
/// # Errors
/// As for [`read`], and for quotes or a trailing comment.
pub fn token(path: &Path) -> Result<Zeroizing<String>, Error> {
    let token = read(path)?;
    slip(&token).map_or(Ok(token), |slip| Err(invalid(path, slip)))
}

/// An error message if the line has quotes or a comment that are probably not meant as part of the token.
fn slip(token: &str) -> Option<&'static str> {
    let in_quotes = |quote| token.len() > 1 && token.starts_with(quote) && token.ends_with(quote);
    if in_quotes('"') || in_quotes('\'') {
        return Some("the quotes around the token would be part of it: leave them out");
    }
    let has_comment = token.split_whitespace().skip(1).any(|word| word.starts_with('#'));
    has_comment.then_some("the comment after the token would be part of it: move it to its own line")
}

/// Reads a whole file for [`all`], after checking that only its owner can read or change it.
///
/// Group read access is allowed if root owns the file and this process is in its group, as in Kubernetes.
///
/// # Errors
/// [`Error`].
pub fn private_text(path: &Path) -> Result<Zeroizing<String>, Error> {
    let failed = |source| Error::Read { path: path.to_owned(), source };
    // Check the mode of the open file, so that it cannot be swapped between check and read.
    let file = File::open(path).map_err(failed)?;
    let meta = file.metadata().map_err(failed)?;
    if others_reach(path, &meta) {
        return Err(Error::Exposed { path: path.to_owned(), mode: meta.mode() & 0o777 });
    }
    text_of(Ok(file), path, LARGEST)
}

/// The first secret in a text; empty if there is none.
///
/// A generated password may begin with `#`. It is accepted if it is the only line.
///
/// # Errors
/// A message, if the first candidate is a single word that begins with `#` and there are other lines: it
/// could be a password or a comment.
pub fn only(text: &str) -> Result<&str, &'static str> {
    let lines = || text.lines().map(str::trim).filter(|line| !line.is_empty());
    let is_alone = lines().nth(1).is_none();
    let is_comment = |line: &&str| match line.strip_prefix('#') {
        Some(rest) if is_alone => rest.is_empty() || rest.starts_with(char::is_whitespace),
        Some(rest) => rest.is_empty() || rest.contains(char::is_whitespace),
        None => false,
    };
    match lines().find(|line| !is_comment(line)) {
        Some(line) if line.starts_with('#') && !is_alone => Err(
            "a line begins with # and may be a comment or the secret: put a space after the # of a comment; \
             a secret that begins with # must be the only line",
        ),
        found => Ok(found.unwrap_or_default()),
    }
}

/// All secrets in a text, each with its line number (1-based). Lines that begin with `#` are always comments.
pub fn all(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Whether anyone but this process's user and root can read or change the file.
fn others_reach(path: &Path, meta: &Metadata) -> bool {
    let ours = || {
        let group = rustix::process::Gid::from_raw(meta.gid());
        group == rustix::process::getegid()
            || rustix::process::getgroups().is_ok_and(|groups| groups.contains(&group))
    };
    let group_may_read = is_credential(path) || meta.uid() == 0 && ours();
    meta.mode() & OTHERS & !(if group_may_read { GROUP_READS } else { 0 }) != 0
}

/// Whether the file is a systemd credential. Its group bits may then reflect an ACL, and no other user can
/// enter that directory.
pub fn is_credential(path: &Path) -> bool {
    is_inside(path, std::env::var_os("CREDENTIALS_DIRECTORY").as_deref().map(Path::new))
}

fn is_inside(path: &Path, credentials: Option<&Path>) -> bool {
    let inside = path.components().all(|part| part != Component::ParentDir);
    inside && credentials.is_some_and(|folder| path.starts_with(folder))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt, chown};

    use super::*;

    #[test]
    fn a_secret_is_a_line() {
        for good in [
            "topsecret",
            "  topsecret \r\n",
            "\n\ntopsecret\nolder\n",
            "# the password of Redis\ntopsecret\n",
            "#of Redis\r\n\r\ntopsecret\r\n",
        ] {
            assert_eq!(only(good), Ok("topsecret"), "{good:?}");
        }
        for none in ["", "\n", "#", "# put it here\n"] {
            assert_eq!(only(none), Ok(""), "{none:?}");
        }
        assert_eq!(all("# ring\none\n\n two\n").collect::<Vec<_>>(), [(2, "one"), (4, "two")]);
    }

    #[test]
    fn word_that_may_be_a_comment_or_the_secret_is_refused() {
        for alone in ["#9x2!", "#correct horse"] {
            assert_eq!(only(&format!("\n{alone}\r\n")), Ok(alone), "a password may begin so");
        }
        assert_eq!(only("new\n#9x2!\n"), Ok("new"), "the first is used, whatever the other is");
        let dir = testkit::TempDir::new();
        for unclear in ["#9x2!\nnew\n", "#9x2!\n# of Redis\n", "# one\n#two\n"] {
            let said = read(&dir.write("secret", unclear)).unwrap_err().to_string();
            assert!(said.contains("put a space after the #") && !said.contains("9x2"), "{unclear:?}: {said}");
        }
        for ring in ["#9x2!\n", "#9x2!\nnew\n"] {
            assert!(all(ring).all(|(_, secret)| secret == "new"), "lines are added to a ring: {ring:?}");
        }
    }

    #[test]
    fn quotes_and_a_comment_are_not_taken_for_a_token() {
        let dir = testkit::TempDir::new();
        let token = |text: &str| token(&dir.write("secret", text)).map(|secret| secret.to_string());
        for good in ["a\"b#c'", "it's", "\"", "correct horse", "#9x2!"] {
            assert_eq!(token(good).unwrap(), good);
        }
        for (bad, named) in [
            ("\"topsecret\"\n", "the quotes"),
            ("'topsecret'", "the quotes"),
            ("topsecret # of Redis", "the comment"),
            ("\"topsecret\"\t#of Redis", "the comment"),
        ] {
            let said = token(bad).unwrap_err().to_string();
            assert!(said.contains(named) && !said.contains("topsecret"), "{bad}: {said}");
            let password = read(&dir.write("secret", bad)).unwrap();
            assert_eq!(*password, bad.trim(), "a password may have both");
        }
    }

    #[test]
    fn a_private_file_is_read_by_its_owner_and_by_the_group_that_root_gave_it_to() {
        let dir = testkit::TempDir::new();
        let path = dir.write("secret", "topsecret\n");
        let mode = |mode| {
            std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            private_text(&path).map(|_| ()).map_err(|error| error.to_string())
        };
        assert!(mode(0o600).is_ok() && mode(0o400).is_ok());
        for open in [0o604, 0o620, 0o444, 0o460] {
            assert!(mode(open).unwrap_err().contains(&format!("mode {open:04o}")), "{open:o}");
        }
        if rustix::process::geteuid().is_root() {
            assert!(mode(0o440).is_ok(), "root's, for the group of this process");
            chown(&path, Some(0), Some(54321)).unwrap();
            assert!(mode(0o440).is_err(), "for a group that this process is not in");
        }
    }

    #[test]
    fn only_a_credential_may_show_its_access_list() {
        let folder = Some(Path::new("/run/credentials/x.service"));
        assert!(is_inside(Path::new("/run/credentials/x.service/x.key"), folder));
        for path in
            ["/run/credentials/y.service/x.key", "/run/credentials/x.service/../y.service/x.key", "x.key"]
        {
            assert!(!is_inside(Path::new(path), folder), "{path}");
        }
        assert!(!is_inside(Path::new("/run/credentials/x.service/x.key"), None));
    }
}
