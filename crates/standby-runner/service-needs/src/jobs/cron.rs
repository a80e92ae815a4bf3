//! Reads the tables of cron. No I/O.

use std::path::{Path, PathBuf};

use twox_hash::XxHash3_64;

pub(super) const MAIN_TABLE: &str = "/etc/crontab";
pub(super) const FURTHER_TABLES: &str = "/etc/cron.d";
/// Each file in it has the name of its user.
pub const TABLES_OF_USERS: &str = "/var/spool/cron/crontabs";
/// Each file in these is a program.
pub(super) const SCRIPTS: [&str; 5] =
    ["/etc/cron.hourly", "/etc/cron.daily", "/etc/cron.weekly", "/etc/cron.monthly", "/etc/cron.yearly"];

/// cron's files, and the directories for those.
pub fn places() -> impl Iterator<Item = &'static Path> {
    [MAIN_TABLE, FURTHER_TABLES, TABLES_OF_USERS].into_iter().chain(SCRIPTS).map(Path::new)
}

/// Whether it is one of cron's files, or a directory for those.
pub fn is_cron_file(path: &Path) -> bool {
    places().any(|place| path.starts_with(place))
}

/// cron passes over names such as `a.dpkg-old` and `a~`, except those of users.
pub(super) fn is_in_use(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    file.starts_with(TABLES_OF_USERS) || name.chars().all(is_allowed_in_name)
}

fn is_allowed_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_".contains(character)
}

/// One job in a table.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    /// That of its line, from 0.
    pub(super) index: usize,
    /// The lines above it that set a variable.
    pub(super) variables: Vec<&'a str>,
    pub(super) times: String,
    pub(super) user: String,
    /// With its input, which follows a `%`.
    pub(super) command: &'a str,
}

pub(super) fn entries<'a>(file: &Path, table: &'a str) -> Vec<Entry<'a>> {
    let owner = file.strip_prefix(TABLES_OF_USERS).ok().map(|name| name.to_string_lossy());
    let mut variables = Vec::new();
    let mut entries = Vec::new();

    for (index, line) in table.lines().map(str::trim_start).enumerate() {
        let fields = match line.chars().next() {
            None | Some('#') => continue,
            Some('@') => 1,
            Some('*' | '0'..='9') => 5,
            Some(_) => {
                variables.push(line);
                continue;
            }
        };

        let (times, rest) = split_off_words(line, fields);
        let (user, command) = match &owner {
            Some(owner) => (owner.to_string(), rest),
            None => split_off_words(rest, 1),
        };
        entries.push(Entry { index, variables: variables.clone(), times, user, command });
    }
    entries
}

fn split_off_words(line: &str, count: usize) -> (String, &str) {
    let mut words = Vec::new();
    let mut rest = line;
    for _ in 0..count {
        let (word, after) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        words.push(word);
        rest = after.trim_start();
    }
    (words.join(" "), rest)
}

impl Entry<'_> {
    pub(super) fn checksum(&self) -> u32 {
        let Self { variables, times, user, command, .. } = self;
        XxHash3_64::oneshot(format!("{}\n{times} {user} {command}", variables.join("\n")).as_bytes()) as u32
    }

    /// The table to which it moves when it gets a guard. Equal jobs on two machines get the same, and others do not.
    /// `None` for a job that runs at a boot, when no machine is the primary yet.
    pub(super) fn own_table(&self, file: &Path) -> Option<PathBuf> {
        let name =
            file.file_name()?.to_string_lossy().replace(|character| !is_allowed_in_name(character), "_");
        (self.times != "@reboot")
            .then(|| Path::new(FURTHER_TABLES).join(format!("{name}-{:08x}", self.checksum())))
    }

    /// What cron gives to the shell.
    pub(super) fn line_for_shell(&self) -> String {
        let parts: Vec<&str> = self.command.split("\\%").collect();
        let mut line = String::new();
        for (index, part) in parts.iter().enumerate() {
            line += if index > 0 { "%" } else { "" };
            line += part.split('%').next().unwrap_or_default();
            if part.contains('%') {
                break;
            }
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_of_the_system_names_the_user_and_that_of_a_user_does_not() {
        let table = "# a\nMAILTO=ann\n\n 17 *\t* * *\troot  cd / && date +\\%s%input\n@daily www-data true\n";
        let [first, second] = &entries(Path::new(MAIN_TABLE), table)[..] else { panic!() };

        assert_eq!((first.index, &first.times[..], &first.user[..]), (3, "17 * * * *", "root"));
        assert_eq!(first.line_for_shell(), "cd / && date +%s");
        assert_eq!((&second.variables[..], second.command), (&["MAILTO=ann"][..], "true"));

        let file = Path::new(TABLES_OF_USERS).join("ann.b");
        let [own, at_boot] = &entries(&file, "0 3 * * * backup now\n@reboot true")[..] else { panic!() };
        assert_eq!((&own.user[..], own.command), ("ann.b", "backup now"));
        assert!(own.own_table(&file).is_some_and(|table| is_in_use(&table)));
        assert_eq!(at_boot.own_table(&file), None);
    }
}
