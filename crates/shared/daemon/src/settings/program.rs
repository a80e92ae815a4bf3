//! Describes a daemon for the command line and the systemd unit.
use super::common::COMMON;
use super::setting::Setting;
use super::uses::Uses;

/// A daemon's user interface: name, settings and subcommands.
///
/// ```
/// use daemon::settings::{Api, Program};
///
/// static PROGRAM: Program = Program {
///     examples: "spawn-proxy --node 10.0.0.1:8080 --node 10.0.0.2:8080",
///     api: Api::HostPort { host: "api.host", port: "api.port", certificates: &[] },
///     ..Program::new("spawn-proxy", "Reads go to one node, writes to all", "1.0.0")
/// };
/// # assert_eq!(PROGRAM.name, "spawn-proxy");
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Program {
    /// The name of the executable.
    pub name: &'static str,
    /// One sentence for the top of the help.
    pub about: &'static str,
    /// The version, as in `env!("CARGO_PKG_VERSION")`.
    pub version: &'static str,
    /// Example command lines for the end of the help, one per line.
    pub examples: &'static str,
    /// The table of settings. The common ones (log, drain) are added to it.
    pub settings: &'static [Setting],
    /// Tables that it shares with other programs.
    pub shared: &'static [&'static [Setting]],
    /// The flags of the settings that most users need, without dashes. `-h` shows no other settings.
    pub main_flags: &'static [&'static str],
    /// Settings files by name. The one that the setting `profile` names lies below the user's settings.
    pub profiles: &'static [(&'static str, &'static str)],
    /// Subcommands in addition to the common ones.
    pub subcommands: &'static [Subcommand],
    /// The first words of the subcommands that have two, each with one sentence for the help.
    pub subcommand_groups: &'static [(&'static str, &'static str)],
    /// The headings under which the help lists all subcommands, in order. Without any, it has one list.
    pub tasks: &'static [Task],
    /// Whether running the program without a subcommand is an error.
    pub subcommand_required: bool,
    /// The settings that locate the admin routes, for `healthcheck`.
    pub api: Api,
    /// The routes of its API other than the admin routes, for the documentation: a path with names in braces, and its
    /// methods as `Allow` lists them.
    pub routes: &'static [(&'static str, &'static str)],
    /// Whether `install`, `remove`, `start`, `stop` and `status` also work without `service`.
    pub bare_service_words: bool,
    /// Whether `-v` prints the version too, as in the program that it replaces.
    pub lowercase_version_flag: bool,
    /// Whether it has kingpin's `--help-long` and `--help-man`, like the program that it replaces.
    pub kingpin_help_flags: bool,
    /// Finds the settings file of a call that names none.
    pub find_config: Option<FindConfig>,
    /// What the systemd unit of this daemon needs.
    pub unit: Unit,
}

impl Program {
    /// A program without settings, to be completed by struct update.
    pub const fn new(name: &'static str, about: &'static str, version: &'static str) -> Self {
        Self {
            name,
            about,
            version,
            examples: "",
            settings: &[],
            shared: &[],
            main_flags: &[],
            profiles: &[],
            subcommands: &[],
            subcommand_groups: &[],
            tasks: &[],
            subcommand_required: false,
            api: Api::None,
            routes: &[],
            bare_service_words: false,
            lowercase_version_flag: false,
            kingpin_help_flags: false,
            find_config: None,
            unit: Unit::DEFAULT,
        }
    }

    /// The settings that apply to this subcommand, including the common ones.
    pub(crate) fn settings_for(&self, subcommand: Option<&str>) -> Vec<&'static Setting> {
        let own = self.subcommands.iter().filter(|known| Some(known.name) == subcommand);
        let own = own.flat_map(|known| known.settings);
        self.own_settings().chain(own).chain(COMMON).collect()
    }

    /// Every setting that this program's file may contain. A setting of several subcommands appears once for
    /// each.
    pub(crate) fn file_settings(&self) -> impl Iterator<Item = &'static Setting> {
        let of_subcommands = self.subcommands.iter().flat_map(|known| known.settings);
        self.own_settings().chain(of_subcommands).chain(COMMON)
    }

    /// Whether this program's file may have this key or table at its top.
    #[must_use]
    pub fn has_setting(&self, name: &str) -> bool {
        self.file_settings().any(|setting| setting.key.split('.').next() == Some(name))
    }

    /// Like `file_settings`, without duplicate keys.
    pub(crate) fn all_settings(&self) -> Vec<&'static Setting> {
        let mut keys = std::collections::BTreeSet::new();
        self.file_settings().filter(|setting| keys.insert(setting.key)).collect()
    }

    /// The subcommand that the service runs, if it has no required arguments. `--check-config` uses it when
    /// no subcommand is given.
    pub(crate) fn served(&self) -> Option<&'static str> {
        let name = self.unit.subcommand?;
        let known = self.subcommands.iter().find(|known| known.name == name)?;
        known.arguments.iter().all(|argument| !argument.required).then_some(known.name)
    }

    /// The settings that apply to every subcommand, without the common ones.
    pub(crate) fn own_settings(&self) -> impl Iterator<Item = &'static Setting> {
        self.settings.iter().chain(self.shared.iter().copied().flatten())
    }

    /// The environment variable that names the file.
    pub(crate) fn config_env(&self) -> String {
        format!("{}_CONFIG", self.name).to_uppercase().replace('-', "_")
    }
}

/// Gets the subcommand, and a way to look up what a flag or a variable has for a key. Its error is one of usage.
pub type FindConfig =
    fn(Option<&str>, &dyn Fn(&str) -> Option<String>) -> Result<Option<std::path::PathBuf>, String>;

/// Which settings say where the admin routes listen.
#[derive(Debug, Clone, Copy)]
pub enum Api {
    /// There is no API, so `healthcheck` cannot work.
    None,
    /// One setting of kind `Address`.
    Address {
        /// Its key.
        address: &'static str,
        /// Keys of the settings for the certificate file. The API uses TLS if any is set, otherwise plain
        /// HTTP.
        certificates: &'static [&'static str],
    },
    /// A host and a port.
    HostPort {
        /// The host's key.
        host: &'static str,
        /// The port's key.
        port: &'static str,
        /// Keys of the settings for the certificate file. The API uses TLS if any is set, otherwise plain
        /// HTTP.
        certificates: &'static [&'static str],
    },
}

/// A daemon's own subcommand.
#[derive(Debug, Clone, Copy)]
pub struct Subcommand {
    /// The word on the command line, or that of its [group](Program::subcommand_groups), a space and its own.
    pub name: &'static str,
    /// One sentence for the help.
    pub about: &'static str,
    /// Which of the program-wide flags it uses.
    pub uses: Uses,
    /// Settings that only this subcommand has.
    pub settings: &'static [Setting],
    /// Its positional arguments, in order.
    pub arguments: &'static [Argument],
}

impl Subcommand {
    /// The first word of its name, if that has two.
    pub(crate) fn group(&self) -> Option<&'static str> {
        self.name.split_once(' ').map(|(group, _)| group)
    }

    pub(crate) fn last_word(&self) -> &'static str {
        self.name.split_once(' ').map_or(self.name, |(_, word)| word)
    }
}

/// Subcommands that the help lists together.
#[derive(Debug, Clone, Copy)]
pub struct Task {
    /// What they are for, such as `Commands for backups`.
    pub heading: &'static str,
    /// Their names, of which there is at least one.
    pub commands: &'static [&'static str],
}

/// A positional argument of a subcommand.
#[derive(Debug, Clone, Copy)]
pub struct Argument {
    /// Its name in the help, by which the daemon also looks it up.
    pub name: &'static str,
    /// One sentence for the help.
    pub help: &'static str,
    /// Whether omitting it is a usage error.
    pub required: bool,
    /// Whether it takes all remaining words.
    pub many: bool,
    /// Whether it follows `--`, like a command to run.
    pub after_dashes: bool,
}

impl Argument {
    /// A required argument with a single value.
    pub const fn required(name: &'static str, help: &'static str) -> Self {
        Self { name, help, required: true, many: false, after_dashes: false }
    }

    /// An optional argument with a single value.
    pub const fn optional(name: &'static str, help: &'static str) -> Self {
        Self { required: false, ..Self::required(name, help) }
    }

    /// A command and its arguments, after `--`.
    pub const fn command(name: &'static str, help: &'static str) -> Self {
        Self { name, help, required: false, many: true, after_dashes: true }
    }
}

/// The daemon-specific parts of a systemd unit.
#[derive(Debug, Clone, Copy)]
pub struct Unit {
    /// The subcommand that the unit runs, if the program needs one.
    pub subcommand: Option<&'static str>,
    /// The flag for the state directory (`data-dir`), if there is one.
    pub state_flag: Option<&'static str>,
    /// Whether it typically listens on ports below 1024, and so needs `CAP_NET_BIND_SERVICE`.
    pub low_ports: bool,
    /// Whether it mounts a file system for the host. It then runs as root and sees the host's files, and `--user`
    /// is a setting of its own.
    pub mounts: bool,
    /// Keys of settings with which it manages other units or containers. If one is set, it runs as root.
    pub manages_with: &'static [&'static str],
    /// Units that start before it and stop after it, if the host has them.
    pub after: &'static [&'static str],
    /// Extra lines for the `[Service]` section. They replace default lines with the same name.
    pub extra: &'static [&'static str],
    /// Keys of the durations that a shutdown may take in addition to the drain.
    pub stop_after: &'static [&'static str],
    /// The key that identifies the job, if a host can run several. Each job then gets its own unit with
    /// `service install --name`.
    pub job: Option<&'static str>,
    /// Whether `service install --name` makes further units although there is no `job`.
    pub several: bool,
    /// Pairs of an array of tables and its key that names a file which the service writes.
    pub writes: &'static [(&'static str, &'static str)],
}

impl Unit {
    /// A stateless daemon on unprivileged ports.
    pub const DEFAULT: Self = Self {
        subcommand: None,
        state_flag: None,
        low_ports: false,
        mounts: false,
        manages_with: &[],
        after: &[],
        extra: &[],
        stop_after: &[],
        job: None,
        several: false,
        writes: &[],
    };
}
