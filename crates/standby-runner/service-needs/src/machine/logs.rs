//! Tells the logs in `/var/log` from the data that a log server keeps there.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use managed_service::pattern;

const LOGS: &str = "/var/log";
const MAIN_RULES: &str = "/etc/logrotate.conf";
const FURTHER_RULES: &str = "/etc/logrotate.d";
const LARGEST_FILE_OF_RULES: u64 = 1 << 20;
/// Each login is recorded in these, and they describe the machine.
const OF_LOGINS: [&str; 4] = ["/var/log/btmp", "/var/log/faillog", "/var/log/lastlog", "/var/log/wtmp"];
const LONGEST_SEARCH: Duration = Duration::from_secs(2);
const MOST_PENDING_DIRECTORIES: usize = 100_000;

/// The patterns of the files that this machine's own settings call logs.
pub(crate) struct KnownLogs(Vec<PathBuf>);

impl KnownLogs {
    /// It blocks.
    pub(crate) fn of_this_machine() -> Self {
        let further = fs::read_dir(FURTHER_RULES).into_iter().flatten().flatten().map(|entry| entry.path());
        let files = further.chain([MAIN_RULES.into()]).filter(|file| file.is_file());
        let rules = files.filter_map(|file| text_file::read(&file, LARGEST_FILE_OF_RULES).ok());

        Self(rules.flat_map(|rules| rotated_paths(&rules)).chain(OF_LOGINS.map(PathBuf::from)).collect())
    }

    pub(crate) fn has(&self, file: &Path) -> bool {
        self.0.iter().any(|known| pattern::matches(known, file))
    }
}

/// The paths before each `{` in a file of logrotate. Those in its directives and scripts are not rotated.
fn rotated_paths(rules: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    let mut is_in_block = false;
    let mut is_in_script = false;

    for line in rules.lines().map(str::trim) {
        match line {
            "endscript" => is_in_script = false,
            _ if is_in_script => {}
            "prerotate" | "postrotate" | "firstaction" | "lastaction" | "preremove" => is_in_script = true,
            _ if is_in_block => is_in_block = !line.starts_with('}'),
            _ if line.starts_with(['/', '"', '\'', '{']) => {
                let (names, block) = line.split_once('{').unzip();
                paths.extend(words_of(names.unwrap_or(line)).map(PathBuf::from));
                is_in_block = block.is_some_and(|block| !block.contains('}'));
            }
            _ => {}
        }
    }
    paths
}

/// Every second part lies between quotes, and so is one word.
fn words_of(line: &str) -> impl Iterator<Item = &str> {
    let parts = line.split(['"', '\'']).enumerate();
    parts
        .flat_map(|(index, part)| if index % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
}

/// The entry of `/var/log` that is or has this file.
pub(crate) fn place_of(file: &Path) -> PathBuf {
    file.ancestors().find(|above| above.parent() == Some(Path::new(LOGS))).unwrap_or(file).to_owned()
}

/// Whether a file in this copy is found to have been written after that time. Settings do not count, since it is the
/// owner who edits those. It blocks.
pub(crate) fn has_data_after(data: &Path, time: SystemTime) -> bool {
    let end = Instant::now() + LONGEST_SEARCH;
    let settings = data.join("etc");
    let mut pending = VecDeque::from([data.to_owned()]);

    while let Some(directory) = pending.pop_front().filter(|_| Instant::now() < end) {
        for entry in directory.read_dir().into_iter().flatten().flatten().take_while(|_| Instant::now() < end)
        {
            let Ok(found) = entry.metadata() else { continue };
            if found.is_file() && found.len() > 0 && found.modified().is_ok_and(|written| written > time) {
                return true;
            }
            if found.is_dir() && entry.path() != settings && pending.len() < MOST_PENDING_DIRECTORIES {
                pending.push_back(entry.path());
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_logrotate_rotates_is_a_known_log() {
        let rules = "# /var/log/comment {\ninclude /var/log/rules\n/var/log/web/*.log \"/var/log/my app\"\n/var/log/b\n{\n\
                     olddir /var/log/old\npostrotate\nstop() {\n}\n/var/log/hook\nendscript\n}\n/var/log/c {\n}";
        let known = KnownLogs(rotated_paths(rules));

        for log in ["web/access.log", "my app", "b", "c"] {
            assert!(known.has(&Path::new(LOGS).join(log)), "{log}");
        }
        for other in ["comment", "rules", "old", "hook", "web/data", "web/a.log/data", "b/data"] {
            assert!(!known.has(&Path::new(LOGS).join(other)), "{other}");
        }
    }

    #[test]
    fn neither_settings_nor_old_or_empty_files_are_new_data() {
        let data = testkit::TempDir::new();
        let before = SystemTime::now() - Duration::from_secs(60);
        for directory in ["etc", "srv"] {
            fs::create_dir(data.join(directory)).unwrap();
        }
        data.write("etc/settings", "edited");
        data.write("srv/lock", "");
        assert!(!has_data_after(&data, before));

        data.write("srv/notes", "text");
        assert!(has_data_after(&data, before));
        assert!(!has_data_after(&data, before + Duration::from_secs(3600)));
    }
}
