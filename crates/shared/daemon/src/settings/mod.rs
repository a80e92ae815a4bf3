//! One table of settings per daemon drives its flags, environment variables, file keys, `--help`,
//! `--print-config`, man page, completions and the table in its reference page.
//!
//! Precedence is flags, then environment, then file, then the table's default. All problems are collected, so
//! that one run reports them all.
mod address;
mod common;
mod defaults;
mod duration;
mod file;
mod hint;
mod key;
mod load;
mod place;
mod print;
mod problems;
mod profile;
mod program;
mod protections;
pub mod read_as;
mod setting;
mod size;
mod uses;
mod value;
mod values;
mod walk;

pub use crate::key;
pub use address::{Address, AddressError};
#[cfg(test)]
pub(crate) use common::LEVELS;
pub use duration::{DurationError, format_duration, parse_duration};
pub(crate) use hint::nearest;
pub use key::Key;
pub(crate) use key::PROGRAM;
pub use load::{Environment, Flags, Loaded};
pub use place::Place;
pub(crate) use print::changed_at_start;
pub use print::{print_config, reference_table};
pub use problems::{Problem, Problems};
pub use program::{Api, Argument, FindConfig, Program, Subcommand, Task, Unit};
pub(crate) use protections::lost_protections;
pub use setting::{BareUnit, Kind, Setting};
pub use size::{SizeError, format_size, parse_size};
pub(crate) use uses::Treatment;
pub use uses::Uses;
pub use values::{Row, Source, TextRow, Values};

/// A daemon's typed configuration, built from values that are already parsed and type-checked.
///
/// Checks that span several settings belong here: report each with [`Problems::report`], which
/// finds the file and line, the flag or the variable that the value came from.
pub trait Config: Sized {
    /// Builds the configuration. Returns `None` only after reporting the reason to `problems`.
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self>;

    /// Extra stdout text for `--check-config`, ending with a newline: derived values that a user wants to
    /// know before starting.
    fn report(&self) -> String {
        String::new()
    }

    /// Extra checks for `--check-config`: files that are read only at startup, or that a running daemon waits
    /// for. Invalid values have already been replaced by their defaults.
    fn check(_values: &Values, _problems: &mut Problems) {}
}
