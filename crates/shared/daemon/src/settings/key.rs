//! Setting keys, checked against the daemon's settings table at compile time.
use std::fmt;
use std::marker::PhantomData;

use super::common::COMMON;
use super::program::Program;
use super::read_as::{Demand, Name, ReadAs};
use super::setting::{Kind, Setting};

/// The key of a setting, or of a column in an array of tables, that is [read as](super::read_as) `T`. Daemons create it
/// with [`key!`](crate::key!).
pub struct Key<T = Name>(&'static str, PhantomData<fn() -> T>);

impl<T> Key<T> {
    /// For the keys that this crate finds in a program's tables, or declares itself.
    pub(crate) const fn unchecked(name: &'static str) -> Self {
        Self(name, PhantomData)
    }

    /// The key as written in a file.
    pub const fn name(self) -> &'static str {
        self.0
    }

    /// For all that needs only the setting's name.
    pub const fn untyped(self) -> Key {
        Key::unchecked(self.0)
    }
}

impl<T> Clone for Key<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Key<T> {}

impl<T> fmt::Display for Key<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl<T> fmt::Debug for Key<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The [`Key`](crate::settings::Key) of a setting of `crate::settings::PROGRAM`, with the type that its use asks for.
/// Here the table has only a `port`, without a default:
///
/// ```
/// # mod settings {
/// #     use daemon::settings::{Kind, Program, Setting};
/// #     pub static PROGRAM: Program = Program {
/// #         settings: &[Setting::new("port", Kind::PORT, "Port to serve")],
/// #         ..Program::new("example", "Serves a port", "1.0.0")
/// #     };
/// # }
/// # use daemon::settings::{Key, read_as};
/// # fn main() {
/// let port: Key<u16> = daemon::key!("port");
/// # }
/// ```
///
/// An unknown key does not compile:
///
/// ```compile_fail,E0080
/// # mod settings {
/// #     use daemon::settings::{Kind, Program, Setting};
/// #     pub static PROGRAM: Program = Program {
/// #         settings: &[Setting::new("port", Kind::PORT, "Port to serve")],
/// #         ..Program::new("example", "Serves a port", "1.0.0")
/// #     };
/// # }
/// # use daemon::settings::{Key, read_as};
/// # fn main() {
/// let port: Key<u16> = daemon::key!("prot");
/// # }
/// ```
///
/// Nor does another kind, a type that is too small, or one that needs a default:
///
/// ```compile_fail,E0080
/// # mod settings {
/// #     use daemon::settings::{Kind, Program, Setting};
/// #     pub static PROGRAM: Program = Program {
/// #         settings: &[Setting::new("port", Kind::PORT, "Port to serve")],
/// #         ..Program::new("example", "Serves a port", "1.0.0")
/// #     };
/// # }
/// # use daemon::settings::{Key, read_as};
/// # fn main() {
/// let port: Key<read_as::Duration> = daemon::key!("port");
/// # }
/// ```
///
/// ```compile_fail,E0080
/// # mod settings {
/// #     use daemon::settings::{Kind, Program, Setting};
/// #     pub static PROGRAM: Program = Program {
/// #         settings: &[Setting::new("port", Kind::PORT, "Port to serve")],
/// #         ..Program::new("example", "Serves a port", "1.0.0")
/// #     };
/// # }
/// # use daemon::settings::{Key, read_as};
/// # fn main() {
/// let port: Key<u8> = daemon::key!("port");
/// # }
/// ```
///
/// ```compile_fail,E0080
/// # mod settings {
/// #     use daemon::settings::{Kind, Program, Setting};
/// #     pub static PROGRAM: Program = Program {
/// #         settings: &[Setting::new("port", Kind::PORT, "Port to serve")],
/// #         ..Program::new("example", "Serves a port", "1.0.0")
/// #     };
/// # }
/// # use daemon::settings::{Key, read_as};
/// # fn main() {
/// let port: Key<read_as::WithDefault<u16>> = daemon::key!("port");
/// # }
/// ```
#[macro_export]
#[expect(clippy::crate_in_macro_def, reason = "the table is that of the calling daemon")]
macro_rules! key {
    ($name:literal) => {{
        // `cargo check` evaluates only this one, which cannot know the type. A build evaluates both.
        const _: $crate::settings::Key = crate::settings::PROGRAM.key($name);
        const { crate::settings::PROGRAM.key($name) }
    }};
}

/// The program that [`key!`](crate::key!) uses within this crate. It has only the common settings.
pub(crate) static PROGRAM: Program = Program::new("daemon", "", "");

impl Program {
    /// The key of a setting, for [`key!`](crate::key!).
    ///
    /// # Panics
    /// If no setting has this key, and can be read as `T`.
    pub const fn key<T: ReadAs>(&self, name: &'static str) -> Key<T> {
        let mut found = has(self.settings, name, &T::DEMAND) || has(COMMON, name, &T::DEMAND);
        let (mut shared, mut subcommands) = (self.shared, self.subcommands);
        while let [table, others @ ..] = shared {
            found |= has(table, name, &T::DEMAND);
            shared = others;
        }
        while let [subcommand, others @ ..] = subcommands {
            found |= has(subcommand.settings, name, &T::DEMAND);
            subcommands = others;
        }
        assert!(
            found,
            "no setting has this key, with the kind, the bounds and the default that its use needs"
        );
        Key::unchecked(name)
    }
}

const fn has(mut settings: &[Setting], name: &str, demand: &Demand) -> bool {
    while let [setting, others @ ..] = settings {
        if same(setting.key.as_bytes(), name.as_bytes()) && demand.is_met_by(setting)
            || matches!(setting.kind, Kind::Tables(columns) if has(columns, name, demand))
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
