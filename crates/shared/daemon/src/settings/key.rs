//! Setting keys, checked against the daemon's settings table at compile time.
use std::fmt;

use super::common::COMMON;
use super::program::Program;
use super::setting::{Kind, Setting};

/// The key of a setting, or of a column in an array of tables. Daemons create it with [`key!`](crate::key!).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key(pub(crate) &'static str);

impl Key {
    /// The key as written in a file.
    pub const fn name(self) -> &'static str {
        self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The [`Key`](crate::settings::Key) of a setting of `crate::settings::PROGRAM`. An unknown key is a compile
/// error:
///
/// ```
/// mod settings {
///     use daemon::settings::{Kind, Program, Setting};
///
///     pub static PROGRAM: Program = Program {
///         settings: &[Setting::new("port", Kind::PORT, "Port to serve")],
///         ..Program::new("example", "Serves a port", "1.0.0")
///     };
/// }
/// # fn main() {
/// assert_eq!(daemon::key!("port").name(), "port");
/// # }
/// ```
///
/// ```compile_fail,E0080
/// mod settings {
///     use daemon::settings::{Kind, Program, Setting};
///
///     pub static PROGRAM: Program = Program {
///         settings: &[Setting::new("port", Kind::PORT, "Port to serve")],
///         ..Program::new("example", "Serves a port", "1.0.0")
///     };
/// }
/// # fn main() {
/// daemon::key!("prot");
/// # }
/// ```
#[macro_export]
#[expect(clippy::crate_in_macro_def, reason = "the table is that of the calling daemon")]
macro_rules! key {
    ($name:literal) => {{
        // Unlike `const { }`, this is evaluated by `cargo check` too.
        const KEY: $crate::settings::Key = crate::settings::PROGRAM.key($name);
        KEY
    }};
}

/// The program that [`key!`](crate::key!) uses within this crate. It has only the common settings.
pub(crate) static PROGRAM: Program = Program::new("daemon", "", "");

impl Program {
    /// The key of a setting, for [`key!`](crate::key!).
    ///
    /// # Panics
    /// If no setting has this key.
    pub const fn key(&self, name: &'static str) -> Key {
        let mut found = has(self.settings, name) || has(COMMON, name);
        let (mut shared, mut subcommands) = (self.shared, self.subcommands);
        while let [table, others @ ..] = shared {
            found |= has(table, name);
            shared = others;
        }
        while let [subcommand, others @ ..] = subcommands {
            found |= has(subcommand.settings, name);
            subcommands = others;
        }
        assert!(found, "no setting has this key");
        Key(name)
    }
}

const fn has(mut settings: &[Setting], name: &str) -> bool {
    while let [setting, others @ ..] = settings {
        if same(setting.key.as_bytes(), name.as_bytes())
            || matches!(setting.kind, Kind::Tables(columns) if has(columns, name))
        {
            return true;
        }
        settings = others;
    }
    false
}

/// `==`, which a `const fn` cannot use yet.
const fn same(a: &[u8], b: &[u8]) -> bool {
    match (a, b) {
        ([first, a @ ..], [other, b @ ..]) => *first == *other && same(a, b),
        _ => a.is_empty() && b.is_empty(),
    }
}
