//! Values by key, each with the source that it came from.
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::address::Address;
use super::key::Key;
use super::place::Place;
use super::read_as::{self, ReadAs, WithDefault};
use super::setting::Setting;

/// Where a value came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The command line.
    Flag,
    /// An environment variable.
    Env,
    /// The file.
    File {
        /// The line of its key.
        line: usize,
    },
    /// The [profile](super::Program::profiles).
    Profile,
    /// The default in the table of settings, or no value at all.
    Default,
}

/// A value that passed its setting's checks.
#[derive(Debug, Clone)]
pub(crate) enum Value {
    Switch(bool),
    Text(String),
    Integer(i64),
    Number(f64),
    Duration(Duration),
    Size(u64),
    Address(Address),
    Texts(Vec<String>),
    Rows(Vec<Row>),
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    pub(crate) source: Source,
}

/// The values of a table of settings: a daemon's own, or those of one row of an array of tables.
///
/// The compiler checks that a key fits its getter. It cannot tell which subcommand's table a key is used with: a key of
/// another table is a bug that a development build asserts against, and otherwise counts as not set.
#[derive(Debug, Clone)]
pub struct Values {
    pub(crate) program: &'static str,
    pub(crate) file: Option<Arc<str>>,
    pub(crate) json: bool,
    /// The line where the row starts, for messages about missing keys; 0 for the whole file.
    pub(crate) line: usize,
    pub(crate) settings: Vec<&'static Setting>,
    pub(crate) entries: BTreeMap<&'static str, Entry>,
    /// Keys whose value was rejected. Further messages about them are suppressed.
    pub(crate) broken: BTreeSet<&'static str>,
}

/// A row of an array of tables.
#[derive(Debug, Clone)]
pub enum Row {
    /// A table in a file.
    Table(Values),
    /// A string that the daemon parses itself, for example from a repeated flag.
    Text(TextRow),
}

impl Row {
    /// Whether the row is one of a profile, and not the user's own.
    pub fn is_from_profile(&self) -> bool {
        matches!(self, Self::Table(row) if row.entries.values().any(|entry| entry.source == Source::Profile))
    }

    /// The place of the row, for messages about the whole row.
    pub fn place(&self) -> Place {
        match self {
            Self::Table(values) => Place::file(values.file.as_deref().unwrap_or("file"), values.line),
            Self::Text(row) => row.place.clone(),
        }
    }
}

/// A row given as a single string.
#[derive(Debug, Clone)]
pub struct TextRow {
    pub(crate) text: String,
    pub(crate) place: Place,
}

impl TextRow {
    /// The text as given.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Where it was given.
    pub fn place(&self) -> &Place {
        &self.place
    }
}

macro_rules! getters {
    ($($(#[$doc:meta])* $name:ident, $optional:ident: $read_as:ident -> $type:ty, $variant:ident;)*) => { $(
        $(#[$doc])*
        pub fn $name(&self, key: Key<WithDefault<read_as::$read_as>>) -> $type {
            match self.value(key) {
                Some(Value::$variant(value)) => value.clone().into(),
                _ => Default::default(),
            }
        }

        $(#[$doc])*
        /// `None` if it is not set and has no default.
        pub fn $optional(&self, key: Key<read_as::$read_as>) -> Option<$type> {
            match self.value(key)? {
                Value::$variant(value) => Some(value.clone().into()),
                _ => None,
            }
        }
    )* };
}

impl Values {
    getters! {
        /// A string, host, URL or regular expression.
        text, opt_text: Text -> String, Text;
        /// A choice, as spelled in the settings table.
        choice, opt_choice: Choice -> String, Text;
        /// A file or directory.
        path, opt_path: Path -> PathBuf, Text;
        /// A number that may have decimals.
        number, opt_number: Number -> f64, Number;
        /// A duration.
        duration, opt_duration: Duration -> Duration, Duration;
        /// A number of bytes.
        size, opt_size: Size -> u64, Size;
        /// An address with a port.
        address, opt_address: Address -> Address, Address;
    }

    /// A switch; off if it is not set.
    pub fn switch(&self, key: Key<read_as::Switch>) -> bool {
        self.opt_switch(key).unwrap_or(false)
    }

    /// A switch; `None` if it is not set and has no default.
    pub fn opt_switch(&self, key: Key<read_as::Switch>) -> Option<bool> {
        match self.value(key)? {
            Value::Switch(is_on) => Some(*is_on),
            _ => None,
        }
    }

    /// A whole number in the type that the daemon wants.
    pub fn integer<T: ReadAs + TryFrom<i64> + Default>(&self, key: Key<WithDefault<T>>) -> T {
        self.opt_integer(Key::unchecked(key.name())).unwrap_or_default()
    }

    /// A whole number; `None` if it is not set and has no default.
    pub fn opt_integer<T: ReadAs + TryFrom<i64>>(&self, key: Key<T>) -> Option<T> {
        match self.value(key)? {
            Value::Integer(number) => T::try_from(*number).ok(),
            _ => None,
        }
    }

    /// Whether the table has this key: the settings of other subcommands are not in it.
    pub fn knows(&self, key: Key) -> bool {
        self.settings.iter().any(|setting| setting.key == key.name())
    }

    /// A list of strings; empty if it is not set.
    pub fn texts(&self, key: Key<read_as::Texts>) -> Vec<String> {
        match self.value(key) {
            Some(Value::Texts(texts)) => texts.clone(),
            _ => Vec::new(),
        }
    }

    /// The rows of an array of tables; empty if it is not set.
    pub fn tables(&self, key: Key<read_as::Tables>) -> &[Row] {
        match self.value(key) {
            Some(Value::Rows(rows)) => rows,
            _ => &[],
        }
    }

    /// Whether a value was given, even if it equals the default.
    pub fn is_set(&self, key: Key) -> bool {
        self.source(key) != Source::Default
    }

    /// Where the value came from.
    pub fn source(&self, key: Key) -> Source {
        let entry = self.setting(key).and_then(|setting| self.entries.get(setting.key));
        entry.map_or(Source::Default, |entry| entry.source)
    }

    /// The location of the key's value for error messages, or where it should be set if it is missing.
    pub fn place(&self, key: Key) -> Place {
        let Some(setting) = self.setting(key) else { return Place::named(key.name()) };
        let file = self.file.as_deref();
        match (self.source(key), setting.flag, file) {
            (Source::File { line }, _, Some(file)) => Place::file(file, line),
            (Source::Profile, ..) => Place::named("profile"),
            (Source::Env, ..) => Place::named(&setting.env_name(self.program)),
            (Source::Default, _, Some(file)) if self.line > 0 => Place::file(file, self.line),
            (_, Some(flag), _) => Place::flag(flag),
            // Without a flag or a file, it can only be a positional argument.
            (_, None, None) => Place::word(setting.key),
            _ => Place::named(setting.key),
        }
    }

    /// The name of the configuration file, if there is one.
    pub fn file(&self) -> Option<&str> {
        self.file.as_deref()
    }

    /// Whether the file is JSON, as those of the legacy programs are.
    pub const fn is_json(&self) -> bool {
        self.json
    }

    fn setting<T: ReadAs>(&self, key: Key<T>) -> Option<&'static Setting> {
        let setting = self.settings.iter().copied().find(|setting| setting.key == key.name());
        debug_assert!(
            setting.is_some_and(|setting| T::DEMAND.is_met_by(setting)),
            "setting '{key}' is not in this table, or cannot be read in this way"
        );
        setting
    }

    fn value<T: ReadAs>(&self, key: Key<T>) -> Option<&Value> {
        self.entries.get(self.setting(key)?.key).map(|entry| &entry.value)
    }
}
