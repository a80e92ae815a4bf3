//! The entries of `/etc/shadow`, which say with which password a user may log in, and until when.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fmt, fs};

use anyhow::{Context, ensure};
use managed_service::{Tool, sync_file_system};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Each machine has its own version of this file, so only the entries of the service's users are compared.
pub const SHADOW: &str = "/etc/shadow";
/// The options of `chage` for the fields after the hash.
const AGING: [&str; 6] = ["--lastday", "--mindays", "--maxdays", "--warndays", "--inactive", "--expiredate"];
/// The usual way to say that a password does not expire.
const FOR_EVER: &str = "99999";

/// One user's entry, as it travels to another machine.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    user: String,
    hash: String,
    aging: [String; 6],
}

impl fmt::Debug for Password {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the password of {}", self.user)
    }
}

impl Password {
    /// By user. It blocks.
    pub(crate) fn all() -> io::Result<BTreeMap<String, Self>> {
        let text = String::from_utf8_lossy(&fs::read(SHADOW)?).into_owned();
        Ok(text.lines().filter_map(Self::parse).map(|entry| (entry.user.clone(), entry)).collect())
    }

    pub(crate) fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(':').map(str::to_owned);
        let user = fields.next()?;
        let hash = fields.next()?;
        Some(Self { user, hash, aging: [(); 6].map(|()| fields.next().unwrap_or_default()) })
    }

    /// It stands for a user who has been deleted. The other machines keep the account, since files may still belong to
    /// it, but nobody can log in to it.
    pub(crate) fn closed(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            hash: "!".to_owned(),
            aging: ["", "", "", "", "", "1"].map(str::to_owned),
        }
    }

    /// The entries of these users on this machine. It blocks.
    ///
    /// # Errors
    /// If they cannot be read.
    pub fn of_users(users: &[String]) -> anyhow::Result<Vec<Self>> {
        let mut all = Self::all().with_context(|| format!("cannot read {SHADOW}"))?;
        Ok(users.iter().map(|user| all.remove(user).unwrap_or_else(|| Self::closed(user))).collect())
    }

    /// Whose it is.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Equal for two entries that let the user in at the same times with the same hash. It covers the salt, so nobody
    /// can try passwords against it.
    pub(crate) fn checksum(&self) -> u64 {
        let [last_change, _, longest_age, _, inactivity, expiry] = &self.aging;
        let can_expire = last_change == "0" || !["", FOR_EVER].contains(&longest_age.as_str());
        let aging =
            if can_expire { format!("{last_change}:{longest_age}:{inactivity}") } else { String::new() };
        let hash = if self.hash.starts_with('!') { "!" } else { &self.hash };

        let digest = Sha256::digest(format!("{hash}:{expiry}:{aging}"));
        digest.iter().take(8).fold(0, |checksum, byte| checksum << 8 | u64::from(*byte))
    }

    /// Gives it to this machine's user of that name. It blocks.
    ///
    /// # Errors
    /// If that is root, is missing, or the system's programs refuse.
    pub fn install(&self) -> anyhow::Result<()> {
        let installed = self.set_hash().and_then(|()| self.set_aging());
        installed.with_context(|| format!("cannot set the password of {}", self.user))?;
        sync_file_system(Path::new(SHADOW))
    }

    /// It goes through a pipe, since every user can read the arguments of a program.
    fn set_hash(&self) -> anyhow::Result<()> {
        let Self { user, hash, .. } = self;
        let id = super::accounts::AccountKind::User.id_of(user).context("this machine has no such user")?;
        ensure!(id != 0, "each machine has its own root");
        ensure!(!hash.contains([':', '\n']), "it is malformed");

        let mut command = Command::new("chpasswd");
        let started = command.arg("--encrypted").stdin(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut process = started.context("cannot run chpasswd")?;
        writeln!(process.stdin.take().context("chpasswd takes no input")?, "{user}:{hash}")?;

        let output = process.wait_with_output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }

    fn set_aging(&self) -> anyhow::Result<()> {
        let option = |(name, value): (&&str, &String)| {
            format!("{name}={}", if value.is_empty() { "-1" } else { value })
        };
        let options = AGING.iter().zip(&self.aging).map(option);
        Tool::new("chage").with(options).with(["--", &self.user]).output().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_equal(one: &str, other: &str) -> bool {
        Password::parse(one).unwrap().checksum() == Password::parse(other).unwrap().checksum()
    }

    #[test]
    fn only_what_decides_a_login_counts() {
        let usual = "ann:$y$salt$hash:20000:0:99999:7:::";
        assert!(are_equal(usual, "ann:$y$salt$hash:20123::::::"));
        assert!(are_equal("wiki:!:20000::::::", "wiki:!*:20001::::::"));

        for other in [
            "ann:$y$salt$other:20000:0:99999:7:::",
            "ann:!$y$salt$hash:20000:0:99999:7:::",
            "ann:$y$salt$hash:20000:0:99999:7::1:",
            "ann:$y$salt$hash:20000:0:90:7:::",
            "ann:$y$salt$hash:0:0:99999:7:::",
        ] {
            assert!(!are_equal(usual, other), "{other}");
        }
    }

    #[test]
    fn no_log_gets_a_hash() {
        assert_eq!(
            format!("{:?}", Password::parse("ann:$y$salt$hash:::::::").unwrap()),
            "the password of ann"
        );
    }
}
