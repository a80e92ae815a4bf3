//! Decides which flags of a call its subcommand does not use, and what the user is told about them.
use std::collections::BTreeMap;

use crate::settings::{Api, Program, Setting, Subcommand, Treatment};

/// The subcommands, as far as they differ in the flags that they use.
#[derive(Debug, Clone, Copy)]
pub(super) enum Callee {
    /// One that the daemon declares.
    Own(&'static Subcommand),
    /// `service install`.
    Install,
    Healthcheck,
    /// It controls a unit that has its flags already.
    ControlsUnit,
    /// It prints a fixed text.
    WithoutSettings,
}

impl Callee {
    /// A subcommand of every daemon, or a verb of `service`.
    pub(super) fn built_in(word: &str) -> Self {
        match word {
            "install" => Self::Install,
            "healthcheck" => Self::Healthcheck,
            "remove" | "start" | "stop" | "status" => Self::ControlsUnit,
            _ => Self::WithoutSettings,
        }
    }

    pub(super) fn treatment(self, program: &Program, flag: &str) -> Treatment {
        match self {
            Self::Own(own) if own.settings.iter().any(|setting| setting.flag == Some(flag)) => {
                Treatment::Used
            }
            Self::Own(own) => own.uses.treatment(flag),
            // These flags promise to only inspect the settings, which a built-in subcommand cannot do.
            _ if matches!(flag, "check-config" | "print-config") => {
                Treatment::Refused("leave out one or the other")
            }
            Self::Install => {
                let of_unit =
                    program.subcommands.iter().find(|own| Some(own.name) == program.unit.subcommand);
                of_unit.map_or(Treatment::Used, |own| Self::Own(own).treatment(program, flag))
            }
            Self::Healthcheck if locates_api(program, flag) => Treatment::Used,
            // Users give it the daemon's own command line.
            Self::Healthcheck => Treatment::Ignored,
            Self::ControlsUnit if names_job(program, flag) => Treatment::Used,
            Self::ControlsUnit | Self::WithoutSettings => Treatment::UNUSED,
        }
    }
}

/// A unit is left alone if it runs another job than these flags name. spawn takes `--config` with its bare words too.
fn names_job(program: &Program, flag: &str) -> bool {
    let is_job = |setting: &&Setting| Some(setting.key) == program.unit.job;
    let job = program.own_settings().find(is_job);

    job.is_some_and(|job| job.flag == Some(flag))
        || flag == "config" && (job.is_some() || program.bare_service_words)
}

fn locates_api(program: &Program, flag: &str) -> bool {
    let keys = keys_that_locate_api(program);
    flag == "config"
        || program.own_settings().any(|setting| setting.flag == Some(flag) && keys.contains(&setting.key))
}

pub(super) fn keys_that_locate_api(program: &Program) -> Vec<&'static str> {
    let mut keys = match program.api {
        Api::None => Vec::new(),
        Api::Address { address, certificates } => [&[address], certificates].concat(),
        Api::HostPort { host, port, certificates } => [&[host, port], certificates].concat(),
    };

    // The job's name chooses among the settings files of a host.
    keys.extend(program.unit.job.filter(|_| program.find_config.is_some()));
    keys
}

/// Why a call with these flags is refused, if it is. `words` is the subcommand as it was typed. The text never has the
/// flags' values, which may be secret.
pub(super) fn refusal(given: &[&str], program: &Program, callee: Callee, words: &str) -> Option<String> {
    let mut refused_by_advice: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for flag in given {
        if let Treatment::Refused(advice) = callee.treatment(program, flag) {
            refused_by_advice.entry(advice).or_default().push(format!("--{flag}"));
        }
    }

    let reasons: Vec<String> =
        refused_by_advice.iter().map(|(advice, flags)| format!("{}: {advice}", flags.join(", "))).collect();
    (!reasons.is_empty())
        .then(|| format!("'{words}' cannot be combined with {}", reasons.join("; nor with ")))
}
