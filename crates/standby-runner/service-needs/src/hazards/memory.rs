//! The services that are known to acknowledge writes which are only in memory. No general sign of that is known.

use std::fs;
use std::path::{Path, PathBuf};

use managed_service::{arguments_of, commands_behind, simple_commands};

const LARGEST_SETTINGS: u64 = 1 << 20;
const DEEPEST_INCLUDE: usize = 4;
/// These come before the program in a command line.
const WRAPPERS: [&str; 5] = ["sh", "bash", "-c", "-ec", "exec"];

/// Tells where this machine can read a file of the service.
type Locate<'a> = &'a dyn Fn(&Path) -> PathBuf;

struct KnownService {
    programs: &'static [&'static str],
    title: &'static str,
    /// `None` if no setting makes it write before it responds.
    journal: Option<Journal>,
    remedy: &'static str,
}

/// A file to which a service can be told to write each change.
struct Journal {
    /// One of these is in the name of that file, which stays open.
    names: &'static [&'static str],
    /// Whether these arguments certainly leave it off.
    is_off: fn(&[String], Locate<'_>) -> bool,
}

const KNOWN: [KnownService; 5] = [
    KnownService {
        programs: &["redis-server", "valkey-server", "keydb-server"],
        title: "Redis without `appendonly`",
        journal: Some(Journal { names: &["aof", "appendonly"], is_off: redis_lacks_journal }),
        remedy: "give a running one `CONFIG SET appendonly yes` first, or it starts empty, and put `appendonly yes` and \
                 `appendfsync always` into its settings",
    },
    KnownService {
        programs: &["beanstalkd"],
        title: "beanstalkd without a binlog",
        journal: Some(Journal { names: &["binlog"], is_off: beanstalkd_lacks_journal }),
        remedy: "start it with `-b DIR`",
    },
    KnownService {
        programs: &["mosquitto"],
        title: "Mosquitto",
        journal: None,
        remedy: "use a broker that writes each message to disk",
    },
    KnownService {
        programs: &["memcached"],
        title: "memcached",
        journal: None,
        remedy: "leave it out of the group",
    },
    KnownService {
        programs: &["hass"],
        title: "Home Assistant",
        journal: None,
        remedy: "leave it out of the group",
    },
];

impl KnownService {
    fn of(program: &str) -> Option<&'static Self> {
        let name = program.rsplit('/').next()?;
        KNOWN.iter().find(|service| service.programs.contains(&name))
    }

    /// The service that a simple command starts, and its arguments.
    fn started_by(command: &[String]) -> Option<(&'static Self, &[String])> {
        let start = command.iter().position(|word| !WRAPPERS.contains(&word.trim_start_matches("/bin/")))?;
        Some((Self::of(&command[start])?, &command[start + 1..]))
    }

    fn certainly_loses_with(&self, arguments: &[String], locate: Locate<'_>) -> bool {
        let has_variable = arguments.iter().any(|word| word.contains('$'));
        self.journal.as_ref().is_none_or(|journal| !has_variable && (journal.is_off)(arguments, locate))
    }

    /// A script may call the program in several ways, of which only one counts. So all must agree.
    fn certainly_loses_after(&self, line: &str, locate: Locate<'_>) -> bool {
        let commands = commands_behind(line, locate);
        let starts = commands.iter().filter_map(|command| Self::started_by(command));
        let mut own = starts.filter(|(service, _)| service.title == self.title).peekable();

        own.peek().is_some() && own.all(|(_, arguments)| self.certainly_loses_with(arguments, locate))
    }

    fn text_of_next_start(&self) -> String {
        format!("the next start would be of {}, and lack the latest writes: {}", self.title, self.remedy)
    }

    fn text(&self) -> String {
        format!(
            "{} keeps acknowledged writes only in memory, so a failover loses them: {}",
            self.title, self.remedy
        )
    }
}

/// A journal can be turned on or off while a service runs, and a failover undoes that. So the process must have one
/// open, and the lines that start the service must not leave it off. It blocks.
pub(super) fn of_process(pid: i32, starts: &[String], locate: Locate<'_>) -> Option<String> {
    // Redis overwrites its command line, and its program is a link to one with another name.
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    let service = KnownService::of(name.trim_end())?;
    let Some(journal) = &service.journal else { return Some(service.text()) };

    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    let open: Vec<_> = descriptors.filter_map(|descriptor| descriptor.path().read_link().ok()).collect();
    let is_journal = |file: &Path| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        journal.names.iter().any(|part| name.contains(part))
    };

    // A process without a socket serves nobody: it is ending, or it is a child that saves a snapshot.
    let has_socket = open.iter().any(|target| target.to_string_lossy().starts_with("socket:"));
    if !has_socket || is_sentinel(&arguments_of(pid)) {
        return None;
    }
    if !open.iter().any(|file| is_journal(file)) {
        return Some(service.text());
    }

    let ends_at_next_start = starts.iter().any(|line| service.certainly_loses_after(line, locate));
    ends_at_next_start.then(|| service.text_of_next_start())
}

/// Says only what is certain. The rest shows once the service runs. It blocks.
pub(super) fn of_line(line: &str) -> Vec<String> {
    let of_command = |command: &Vec<String>| {
        let (service, arguments) = KnownService::started_by(command)?;
        service.certainly_loses_with(arguments, &Path::to_owned).then(|| service.text())
    };
    simple_commands(line).iter().filter_map(of_command).collect()
}

/// That mode of Redis has no data.
fn is_sentinel(arguments: &[String]) -> bool {
    arguments.iter().any(|word| word == "--sentinel" || word.contains("[sentinel]"))
}

fn beanstalkd_lacks_journal(arguments: &[String], _: Locate<'_>) -> bool {
    !arguments.iter().any(|word| word.starts_with("-b"))
}

/// An option counts before the file of settings, which is the first argument.
fn redis_lacks_journal(arguments: &[String], locate: Locate<'_>) -> bool {
    if is_sentinel(arguments) || arguments.iter().any(|word| word == "--include" || word == "-") {
        return false;
    }
    if let Some(option) = arguments.windows(2).rfind(|pair| pair[0] == "--appendonly") {
        return !option[1].eq_ignore_ascii_case("yes");
    }

    match arguments.first().filter(|first| !first.starts_with("--")) {
        Some(file) => redis_appends(Path::new(file), false, DEEPEST_INCLUDE, locate) == Some(false),
        None => true,
    }
}

/// The value of `appendonly` after this file, if it was `before` until then. `None` if a file cannot be read.
fn redis_appends(file: &Path, before: bool, depth: usize, locate: Locate<'_>) -> Option<bool> {
    let file = locate(file);
    let settings = file.is_file().then(|| text_file::read(&file, LARGEST_SETTINGS).ok())??;

    let mut appends = before;
    for line in settings.lines() {
        let Some((key, value)) = line.trim().split_once(char::is_whitespace) else { continue };
        let value = value.trim().trim_matches(['"', '\'']);

        match key.to_ascii_lowercase().as_str() {
            "appendonly" => appends = value.eq_ignore_ascii_case("yes"),
            "include" => appends = redis_appends(Path::new(value), appends, depth.checked_sub(1)?, locate)?,
            _ => {}
        }
    }
    Some(appends)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_is_refused_only_if_it_certainly_has_no_journal() {
        let directory = testkit::TempDir::new();
        let plain = directory.write("plain", "# appendonly yes\nappendonly no\n");
        let on = directory.write("on", "APPENDONLY \"yes\"\n");
        let including = directory.write("including", format!("appendonly no\ninclude {}\n", on.display()));
        let with = |file: &Path, rest: &str| format!("/usr/bin/redis-server {} {rest}", file.display());

        let losing = [
            "redis-server --port 1",
            "sh -c cd /srv; exec valkey-server",
            "beanstalkd -p 1",
            "mosquitto -c a",
        ];
        for line in
            losing.map(str::to_owned).into_iter().chain([with(&plain, ""), with(&on, "--appendonly no")])
        {
            assert_eq!(of_line(&line).len(), 1, "{line}");
        }

        let others =
            ["redis-server $OPTIONS", "redis-server /missing", "beanstalkd -b /srv", "pgrep mosquitto"];
        let with_journal =
            [with(&including, ""), with(&plain, "--appendonly yes"), with(&plain, "--sentinel")];
        for line in others.map(str::to_owned).into_iter().chain(with_journal) {
            assert!(of_line(&line).is_empty(), "{line}");
        }
    }
}
