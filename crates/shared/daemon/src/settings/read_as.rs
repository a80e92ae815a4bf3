//! The types of [`Key`](super::Key)s: how a setting is read. Each getter of [`Values`](super::Values) takes one of them.
use std::marker::PhantomData;

use super::setting::{Kind, Setting};

/// A way to read a setting.
pub trait ReadAs {
    /// What the setting must be for that.
    const DEMAND: Demand;
}

/// What a getter demands of a setting.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    /// Any kind of the same variant fits. `None` if the value is not read at all.
    kind: Option<Kind>,
    needs_default: bool,
}

impl Demand {
    const fn of(kind: Kind) -> Self {
        Self { kind: Some(kind), needs_default: false }
    }

    pub(super) const fn is_met_by(&self, setting: &Setting) -> bool {
        let Some(wanted) = self.kind else { return true };
        can_read(wanted, setting.kind) && (setting.default.is_some() || !self.needs_default)
    }
}

const fn can_read(wanted: Kind, declared: Kind) -> bool {
    match (wanted, declared) {
        (Kind::Integer { min: least, max: most }, Kind::Integer { min, max }) => least <= min && max <= most,
        (Kind::Switch, Kind::Switch)
        | (Kind::Text, Kind::Text | Kind::Host | Kind::Url | Kind::Regex)
        | (Kind::Number, Kind::Number)
        | (Kind::Duration { .. }, Kind::Duration { .. })
        | (Kind::Size { .. }, Kind::Size { .. })
        | (Kind::Choice(_), Kind::Choice(_))
        | (Kind::Address, Kind::Address)
        | (Kind::Path, Kind::Path)
        | (Kind::Texts, Kind::Texts)
        | (Kind::Tables(_), Kind::Tables(_)) => true,
        _ => false,
    }
}

/// The key only names the setting, as for a message.
#[derive(Debug)]
pub enum Name {}

impl ReadAs for Name {
    const DEMAND: Demand = Demand { kind: None, needs_default: false };
}

/// Like `T`, for a setting that has a default, and so always a value.
#[derive(Debug)]
pub struct WithDefault<T>(PhantomData<T>);

impl<T: ReadAs> ReadAs for WithDefault<T> {
    const DEMAND: Demand = Demand { needs_default: true, ..T::DEMAND };
}

macro_rules! read_as {
    ($($(#[$doc:meta])* $name:ident = $kind:expr;)*) => { $(
        $(#[$doc])*
        #[derive(Debug)]
        pub enum $name {}

        impl ReadAs for $name {
            const DEMAND: Demand = Demand::of($kind);
        }
    )* };
}

read_as! {
    /// A switch.
    Switch = Kind::Switch;
    /// A string, host, URL or regular expression.
    Text = Kind::Text;
    /// One of some words.
    Choice = Kind::Choice(&[]);
    /// A file or directory.
    Path = Kind::Path;
    /// A number that may have decimals.
    Number = Kind::Number;
    /// A duration.
    Duration = Kind::DURATION;
    /// A number of bytes.
    Size = Kind::SIZE;
    /// An address with a port.
    Address = Kind::Address;
    /// A list of strings.
    Texts = Kind::Texts;
    /// An array of tables.
    Tables = Kind::Tables(&[]);
}

// A whole number is read as any type that holds all that its bounds let through.
macro_rules! read_as_integer {
    ($($type:ty),*) => { $(
        impl ReadAs for $type {
            const DEMAND: Demand = Demand::of(Kind::Integer {
                min: <$type>::MIN as i64,
                max: if <$type>::MAX as u64 > i64::MAX as u64 { i64::MAX } else { <$type>::MAX as i64 },
            });
        }
    )* };
}

read_as_integer!(u8, u16, u32, u64, usize, i32, i64);
