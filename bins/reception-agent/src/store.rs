//! Chooses the store, and creates its client.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use daemon::settings::{Problems, Values, key};
use daemon::state_path;
use reception::{Client, Error, Options};
use rustix::process::Uid;

use crate::checks;

/// Why an election has no default store, with lines to copy.
pub const ELECTION_NEEDS_A_STORE: &str = "an election needs a store that all its candidates share, or each of \
    them would lead: add `--backend etcd://HOST:2379` or `--backend consul://127.0.0.1:8500`, or for this host \
    alone `--backend file:$HOME/.local/state/reception`";

/// The client of the store. Returns `None` after reporting to `problems`.
pub fn client(values: &Values, problems: &mut Problems) -> Option<Client> {
    let options = Options {
        ttl: values.opt_duration(key!("ttl"))?,
        timeout: values.opt_duration(key!("timeout"))?,
        prefix: values.opt_text(key!("prefix")).map(|prefix| prefix.trim_matches('/').to_owned()),
        fresh: values.switch(key!("fresh")),
        consul: checks::in_consul(values, problems)?,
    };
    let url = match values.opt_text(key!("backend")) {
        Some(given) => anchored(values, problems, given),
        None => default_url(values, problems),
    };

    match reception::dial(&url, options) {
        Ok(client) => Some(client),
        Err(Error::Refused { what, .. }) => {
            let key = if values.is_set(key!("ttl")) { key!("ttl") } else { key!("backend") };
            problems.report_combination(values, key, what);
            None
        }
        Err(error) => {
            problems.report(values, key!("backend"), error.to_string());
            None
        }
    }
}

/// Reports a missing store.
pub fn require_for_election(values: &Values, problems: &mut Problems) {
    if !values.is_set(key!("backend")) {
        problems.report(values, key!("backend"), format!("is required: {ELECTION_NEEDS_A_STORE}"));
    }
}

/// A relative directory in the configuration file is the same one for every working directory.
fn anchored(values: &Values, problems: &mut Problems, url: String) -> String {
    let directory = url.strip_prefix("file:").filter(|directory| !directory.is_empty()).map(Path::new);
    let Some(relative) = directory.filter(|directory| directory.is_relative()) else { return url };

    let chosen = state_path::anchor(values, key!("backend"), relative);
    if let Err(left_behind) = state_path::check_none_is_left_in(relative, &chosen, "--backend file:") {
        problems.report(values, key!("backend"), left_behind.to_string());
    }
    format!("file:{}", chosen.display())
}

fn default_url(values: &Values, problems: &mut Problems) -> String {
    let dir = default_directory();
    let found = std::fs::symlink_metadata(&dir).ok();
    if found.is_some_and(|found| is_untrusted(&found, rustix::process::getuid())) {
        let problem = format!("{dir} is not a directory owned by this user: select a store with --backend");
        problems.report(values, key!("backend"), problem);
    }
    format!("file:{dir}")
}

/// A directory that all agents of this user share and that a reboot empties.
fn default_directory() -> String {
    let runtime = std::env::var("XDG_RUNTIME_DIR").ok().filter(|dir| dir.starts_with('/'));
    let user = rustix::process::getuid();
    match runtime {
        Some(dir) => format!("{dir}/reception-agent"),
        None if user.is_root() => "/run/reception-agent".to_owned(),
        None => format!("{}/reception-agent-{}", std::env::temp_dir().display(), user.as_raw()),
    }
}

/// Whether the path is not a directory or belongs to another user. Anyone can create it in the temporary
/// directory and then control its content. Root's default is not there, so its owner is not checked.
fn is_untrusted(found: &Metadata, user: Uid) -> bool {
    !found.is_dir() || !user.is_root() && found.uid() != user.as_raw()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_directory_that_another_user_made_is_not_used() {
        let own = tempfile::tempdir().unwrap();
        let found = std::fs::metadata(own.path()).unwrap();
        let (owner, another) = (Uid::from_raw(found.uid()), Uid::from_raw(found.uid() + 1));
        assert!(
            !is_untrusted(&found, owner) && is_untrusted(&found, another) && !is_untrusted(&found, Uid::ROOT)
        );
        let link = own.path().join("link");
        std::os::unix::fs::symlink(own.path(), &link).unwrap();
        assert!(is_untrusted(&std::fs::symlink_metadata(link).unwrap(), owner));
    }
}
