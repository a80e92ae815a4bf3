//! `[[render]]`: renders files from lists of services, and notifies their readers.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`settings`], [`input_files`] | parses the tables into [`RenderSpec`]; files that the agent reads |
//! | [`schedule`] | when to render what; pure |
//! | [`keyrouter`], [`template`], `address` | the two output formats, and address formatting; pure |
//! | [`template_newlines`], [`filters`] | whitespace control; escaping of attributes; pure |
//! | `control_characters` | keeps line breaks in attributes out of files; pure |
//! | [`template_process`] | evaluates a template where it cannot end the agent |
//! | [`readers`] | who may read a template |
//! | [`template_check`] | tests a template with sample instances |
//! | [`file`](mod@file), [`rights`], [`saved_lists`] | atomic file replacement; owner and mode; lists saved for the next start |
//! | [`check`](mod@check), [`notify`], [`command`] | the check before a write, the signal or command after it |
//! | [`shared_readers`] | one notification for files that belong together |
//! | [`run`](mod@run) | the task that keeps one file up to date |
//! | [`metrics`] | counters and gauges |

mod address;
pub mod check;
pub mod command;
mod control_characters;
pub mod file;
pub mod filters;
pub mod input_files;
pub mod keyrouter;
pub mod metrics;
pub mod notify;
pub mod readers;
pub mod rights;
pub mod run;
pub mod saved_lists;
pub mod schedule;
pub mod settings;
pub mod shared_readers;
pub mod template;
pub mod template_check;
pub mod template_newlines;
pub mod template_process;

use std::path::PathBuf;

pub use metrics::Counters;
pub use run::run;
pub use settings::{check, specs};
pub use shared_readers::SharedReaders;

/// One `[[render]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderSpec {
    /// The output file.
    pub path: PathBuf,
    /// Which services are in it, and when it is written.
    pub rule: schedule::RenderRule,
    /// Built-in format or template.
    pub format: Format,
    /// The command that checks new content.
    pub check: Option<check::Check>,
    /// Its owner, group and mode.
    pub rights: rights::Rights,
    /// Overwrite the file instead of replacing it.
    pub in_place: bool,
    /// How its readers are notified.
    pub on_change: notify::OnChange,
}

/// The format of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Format {
    /// keyrouter's services file.
    Keyrouter {
        /// Whether nodes are named after the ids of their instances.
        names: bool,
    },
    /// An operator's template, as read when the configuration was loaded.
    Template(template::Template),
}
