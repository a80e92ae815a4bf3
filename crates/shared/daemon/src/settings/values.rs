//! Values by key, each with the source that it came from.
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::address::Address;
use super::key::Key;
use super::place::Place;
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
/// A getter panics if the key belongs to another table or has another kind, because that is a bug in the
/// daemon.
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
    ($($(#[$doc:meta])* $name:ident, $optional:ident -> $type:ty, $variant:ident, $convert:expr;)*) => { $(
        $(#[$doc])*
        ///
        /// # Panics
        /// If the key belongs to another table, has another kind, or has neither a value nor a default.
        pub fn $name(&self, key: Key) -> $type {
            self.$optional(key).unwrap_or_else(|| no_value(key, concat!("opt_", stringify!($name))))
        }

        $(#[$doc])*
        /// `None` if it is not set and has no default.
        ///
        /// # Panics
        /// If the key belongs to another table or has another kind.
        pub fn $optional(&self, key: Key) -> Option<$type> {
            match self.value(key, stringify!($optional))? {
                Value::$variant(value) => Some($convert(value)),
                _ => None,
            }
        }
    )* };
}

impl Values {
    getters! {
        /// A switch; off by default (see [`Values::switch`]).
        switch_given, opt_switch -> bool, Switch, |value: &bool| *value;
        /// A string, host, URL or regular expression.
        text, opt_text -> String, Text, |value: &String| value.clone();
        /// A choice, as spelled in the settings table.
        choice, opt_choice -> String, Text, |value: &String| value.clone();
        /// A file or directory.
        path, opt_path -> PathBuf, Text, |value: &String| PathBuf::from(value);
        /// A number that may have decimals.
        number, opt_number -> f64, Number, |value: &f64| *value;
        /// A duration.
        duration, opt_duration -> Duration, Duration, |value: &Duration| *value;
        /// A number of bytes.
        size, opt_size -> u64, Size, |value: &u64| *value;
        /// An address with a port.
        address, opt_address -> Address, Address, |value: &Address| value.clone();
    }

    /// A switch; off if it is not set.
    ///
    /// # Panics
    /// If the key belongs to another table or has another kind.
    pub fn switch(&self, key: Key) -> bool {
        self.opt_switch(key).unwrap_or(false)
    }

    /// A whole number in the type that the daemon wants.
    ///
    /// # Panics
    /// If the key belongs to another table or has another kind, if there is no value, or if the value does
    /// not fit in `T`.
    pub fn integer<T: TryFrom<i64>>(&self, key: Key) -> T {
        self.opt_integer(key).unwrap_or_else(|| no_value(key, "opt_integer"))
    }

    /// A whole number; `None` if it is not set and has no default.
    ///
    /// # Panics
    /// If the key belongs to another table or has another kind, or if the value does not fit in `T`.
    pub fn opt_integer<T: TryFrom<i64>>(&self, key: Key) -> Option<T> {
        let Value::Integer(number) = self.value(key, "opt_integer")? else { return None };
        match T::try_from(*number) {
            Ok(number) => Some(number),
            Err(_) => {
                panic!("the bounds of setting '{key}' let {number} through, which its type cannot hold")
            }
        }
    }

    /// Whether the table has this key: the settings of other subcommands are not in it.
    pub fn knows(&self, key: Key) -> bool {
        self.settings.iter().any(|setting| setting.key == key.name())
    }

    /// A list of strings; empty if it is not set.
    ///
    /// # Panics
    /// If the key belongs to another table or has another kind.
    pub fn texts(&self, key: Key) -> Vec<String> {
        match self.value(key, "texts") {
            Some(Value::Texts(texts)) => texts.clone(),
            _ => Vec::new(),
        }
    }

    /// The rows of an array of tables; empty if it is not set.
    ///
    /// # Panics
    /// If the key belongs to another table or has another kind.
    pub fn tables(&self, key: Key) -> &[Row] {
        match self.value(key, "tables") {
            Some(Value::Rows(rows)) => rows,
            _ => &[],
        }
    }

    /// Whether a value was given, even if it equals the default.
    ///
    /// # Panics
    /// If the key belongs to another table.
    pub fn is_set(&self, key: Key) -> bool {
        self.source(key) != Source::Default
    }

    /// Where the value came from.
    ///
    /// # Panics
    /// If the key belongs to another table.
    pub fn source(&self, key: Key) -> Source {
        let key = self.setting(key).key;
        self.entries.get(key).map_or(Source::Default, |entry| entry.source)
    }

    /// The location of the key's value for error messages, or where it should be set if it is missing.
    ///
    /// # Panics
    /// If the key belongs to another table.
    pub fn place(&self, key: Key) -> Place {
        let setting = self.setting(key);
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

    pub(crate) fn setting(&self, key: Key) -> &'static Setting {
        match self.settings.iter().find(|setting| setting.key == key.name()) {
            Some(setting) => setting,
            None => panic!("setting '{key}' is not in the table"),
        }
    }

    /// The value for this getter. A wrong getter panics even if nothing is set, so that the first run exposes
    /// the bug.
    fn value(&self, key: Key, getter: &str) -> Option<&Value> {
        let setting = self.setting(key);
        let right = setting.kind.getter();
        assert!(getter == right, "setting '{key}' is read by {right}, not by {getter}");
        self.entries.get(setting.key).map(|entry| &entry.value)
    }
}

fn no_value(key: Key, instead: &str) -> ! {
    panic!("setting '{key}' has neither a value nor a default; ask for it by {instead}")
}
