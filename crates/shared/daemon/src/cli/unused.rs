//! Decides which flags of a call its subcommand does not use, and what the user is told about them.
use std::collections::BTreeMap;

use crate::settings::{Api, Program, Subcommand, Treatment};

/// The subcommands, as far as they differ in the flags that they use.
#[derive(Debug, Clone, Copy)]
pub(super) enum Callee {
    /// One that the daemon declares.
    Own(&'static Subcommand),
    /// `service install`.
    Install,
    Healthcheck,
    /// It prints a fixed text, or controls a unit that has its flags already.
    WithoutSettings,
}

impl Callee {
    /// A subcommand of every daemon, or a verb of `service`.
    pub(super) fn built_in(word: &str) -> Self {
        match word {
            "install" => Self::Install,
            "healthcheck" => Self::Healthcheck,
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
            Self::Healthcheck | Self::WithoutSettings => Treatment::NoEffect,
        }
    }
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

/// What has to be said about the flags of a call. It never has their values, which may be secret.
#[derive(Debug, Default)]
pub(crate) struct UnusedFlags {
    pub(super) warnings: Vec<String>,
    pub(super) refusal: Option<String>,
}

impl UnusedFlags {
    /// Judges the given flags. `words` is the subcommand as it was typed.
    pub(super) fn note(&mut self, given: &[&str], program: &Program, callee: Callee, words: &str) {
        let mut without_effect = Vec::new();
        let mut refused_by_advice: BTreeMap<&str, Vec<String>> = BTreeMap::new();

        for flag in given {
            match callee.treatment(program, flag) {
                Treatment::Used => {}
                Treatment::NoEffect => without_effect.push(format!("--{flag}")),
                Treatment::Refused(advice) => {
                    refused_by_advice.entry(advice).or_default().push(format!("--{flag}"))
                }
            }
        }

        self.warnings.extend(match without_effect.as_slice() {
            [] => None,
            [flag] => Some(format!("{flag} has no effect on '{words}': leave it out")),
            flags => Some(format!("{} have no effect on '{words}': leave them out", flags.join(", "))),
        });

        let reasons: Vec<String> = refused_by_advice
            .iter()
            .map(|(advice, flags)| format!("{}: {advice}", flags.join(", ")))
            .collect();
        self.refusal = (!reasons.is_empty())
            .then(|| format!("'{words}' cannot be combined with {}", reasons.join("; nor with ")));
    }
}
