//! The users file: user names and their argon2id password hashes.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use argon2::password_hash::phc::{Output, PasswordHash, Salt};
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use argon2::{Algorithm, Argon2, Params, Version};
use serde::Deserialize;
use toml::Spanned;

/// Maximum length of a user name, in bytes.
pub const LONGEST_NAME: usize = 256;
/// Maximum length of a password, in bytes.
pub const LONGEST_PASSWORD: usize = 1024;
/// Maximum cost of a hash. More is probably a mistake, and would exhaust the host's memory at each login.
const MOST_MEMORY_KIB: u32 = 1024 * 1024;
const MOST_PASSES: u32 = 100;

/// The users who may log in.
#[derive(Clone)]
pub struct Users {
    hashes: HashMap<String, Arc<PasswordHash>>,
    /// A dummy hash, checked for unknown names, so that they take as long as a wrong password.
    nobody: PasswordHash,
}

impl std::fmt::Debug for Users {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Users").field("count", &self.hashes.len()).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    users: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Entry {
    name: Spanned<String>,
    password_hash: Spanned<String>,
}

/// A line number in the users file, and what is wrong there.
pub type Wrong = (usize, String);

impl Users {
    /// Parses the content of a users file.
    ///
    /// # Errors
    /// Everything that is wrong with it.
    pub fn parse(text: &str) -> Result<Self, Vec<Wrong>> {
        let line = |span: Range<usize>| text[..span.start.min(text.len())].matches('\n').count() + 1;
        let file: File = toml::from_str(text).map_err(|error| {
            let at = error.span().map_or(0, line);
            vec![(at, error.message().replace('\n', ", "))]
        })?;
        let (mut hashes, mut wrong) = (HashMap::new(), Vec::new());
        for Entry { name, password_hash } in file.users {
            let place = line(name.span());
            if let Err(reason) = check_name(name.get_ref()) {
                wrong.push((place, reason.to_owned()));
                continue;
            }
            match usable(password_hash.get_ref()) {
                Err(reason) => wrong.push((line(password_hash.span()), reason)),
                Ok(_) if hashes.contains_key(name.get_ref()) => {
                    wrong.push((place, format!("user '{}' is listed twice", name.get_ref())));
                }
                Ok(hash) => {
                    hashes.insert(name.into_inner(), Arc::new(hash));
                }
            }
        }
        let nobody = match hashes.values().max_by_key(|hash| cost(hash)) {
            Some(dearest) => made_up(dearest),
            None => {
                hash("", &Params::default()).map_err(|reason| vec![(0, reason)]).map(|hash| made_up(&hash))?
            }
        };
        if wrong.is_empty() { Ok(Self { hashes, nobody }) } else { Err(wrong) }
    }

    /// Whether there are no users.
    pub fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// The hash of a user's password.
    pub fn hash_of(&self, name: &str) -> Option<&Arc<PasswordHash>> {
        self.hashes.get(name)
    }

    /// The hash of the user's password, if `password` is right. Takes the same time if there is no such user:
    /// tens of milliseconds of CPU time.
    pub fn check(&self, name: &str, password: &str) -> Option<&Arc<PasswordHash>> {
        let known = self.hashes.get(name);
        let verified = Argon2::default()
            .verify_password(password.as_bytes(), known.map_or(&self.nobody, |hash| &**hash));
        known.filter(|_| verified.is_ok())
    }
}

/// Validates a user name.
///
/// # Errors
/// Why the name is invalid.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    if name.is_empty() {
        Err("a user needs a name")
    } else if name.len() > LONGEST_NAME {
        Err("a name must have at most 256 bytes")
    } else if name.chars().any(char::is_control) {
        Err("a name must not contain control characters")
    } else {
        Ok(())
    }
}

/// The hash of a password, with a fresh salt.
///
/// # Errors
/// If the parameters cannot be combined.
pub fn hash(password: &str, params: &Params) -> Result<PasswordHash, String> {
    let salt: [u8; 16] = rand::random();
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params.clone())
        .hash_password_with_salt(password.as_bytes(), &salt)
        .map_err(|error| format!("the password cannot be hashed: {error}"))
}

/// Parses a hash. It must be a complete argon2id hash within the cost limits.
fn usable(text: &str) -> Result<PasswordHash, String> {
    let foreign = "is not an argon2id hash as printed by `spawn-proxy passwd NAME`";
    let hash = PasswordHash::new(text).map_err(|error| format!("password-hash {foreign}: {error}"))?;
    let params = Params::try_from(&hash).map_err(|error| format!("password-hash {foreign}: {error}"))?;
    if hash.algorithm != Algorithm::Argon2id.ident() || hash.salt.is_none() || hash.hash.is_none() {
        return Err(format!("password-hash {foreign}"));
    }
    if params.m_cost() > MOST_MEMORY_KIB || params.t_cost() > MOST_PASSES {
        return Err(format!(
            "password-hash costs too much to check: at most m={MOST_MEMORY_KIB} (KiB) and t={MOST_PASSES}"
        ));
    }
    Ok(hash)
}

fn cost(hash: &PasswordHash) -> u64 {
    Params::try_from(hash).map_or(0, |params| u64::from(params.m_cost()) * u64::from(params.t_cost()))
}

/// A random hash of the same cost, which no password matches.
fn made_up(like: &PasswordHash) -> PasswordHash {
    let (salt, output): ([u8; 16], [u8; 32]) = (rand::random(), rand::random());
    PasswordHash { salt: Salt::new(&salt).ok(), hash: Output::new(&output).ok(), ..like.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cheap() -> Params {
        Params::new(8, 1, 1, None).unwrap()
    }

    fn entry(name: &str, password: &str) -> String {
        format!("[[users]]\nname = {name:?}\npassword-hash = \"{}\"\n", hash(password, &cheap()).unwrap())
    }

    #[test]
    fn the_right_password_of_a_known_user_is_right() {
        let users = Users::parse(&(entry("alice", "wonderland") + &entry("böb", "x y\"z"))).unwrap();
        assert_eq!(users.check("alice", "wonderland"), users.hash_of("alice"));
        assert!(users.check("böb", "x y\"z").is_some());
        for (name, password) in
            [("alice", "x y\"z"), ("alice", ""), ("Alice", "wonderland"), ("", ""), ("carol", "wonderland")]
        {
            assert!(users.check(name, password).is_none(), "{name} {password}");
        }
        assert!(Users::parse("").unwrap().check("alice", "wonderland").is_none());
    }

    #[test]
    fn an_unknown_user_takes_as_long_as_the_slowest_known_one() {
        let dear = hash("x", &Params::new(64, 3, 1, None).unwrap()).unwrap();
        let text = entry("a", "x") + &format!("[[users]]\nname = \"b\"\npassword-hash = \"{dear}\"\n");
        let users = Users::parse(&text).unwrap();
        assert_eq!(cost(&users.nobody), cost(&dear));
        assert_ne!(users.nobody.hash, dear.hash);
    }

    #[test]
    fn every_mistake_is_reported_with_its_line() {
        let good = entry("a", "x");
        let cases = [
            (format!("{good}{good}"), 5, "twice"),
            ("[[users]]\nname = \"a\"\npassword-hash = \"secret\"\n".into(), 3, "argon2id"),
            (
                "[[users]]\nname = \"a\"\npassword-hash = \"$2b$12$abcdefghijklmnopqrstuv\"\n".into(),
                3,
                "argon2id",
            ),
            (good.replace("argon2id", "argon2i"), 3, "argon2id"),
            (good.replace("m=8", "m=2000000"), 3, "costs too much"),
            ("[[users]]\nname = \"\"\npassword-hash = \"x\"\n".into(), 2, "needs a name"),
            ("[[users]]\nname = \"a\\nb\"\npassword-hash = \"x\"\n".into(), 2, "control"),
            ("[[users]]\nname = \"a\"\npassword = \"x\"\n".into(), 3, "password"),
            ("[[user]]\n".into(), 1, "user"),
            ("[[users]]\nname = \"a\"\n".into(), 1, "password-hash"),
        ];
        for (text, line, reason) in cases {
            let wrong = Users::parse(&text).unwrap_err();
            assert!(
                wrong.len() == 1 && wrong[0].0 == line && wrong[0].1.contains(reason),
                "{text}: {wrong:?}"
            );
        }
    }
}
