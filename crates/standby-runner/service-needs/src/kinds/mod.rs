//! The kinds of need. A new one is a module that implements [`Kind`], and a line in the list below.

mod accounts;
mod bounds;
mod daemons;
mod directories;
mod files;
mod host_names;
mod jobs;
mod packages;
mod passwords;
mod strays;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use standby::{Item, Supply};

use crate::coverage::Coverage;
use crate::finding::Remedy;
use crate::flaw::Flaw;
use crate::gaps::Gap;
use crate::installed_files::Versions;
use crate::machine::fingerprints::Fingerprints;
use crate::uses::Use;
pub use host_names::HOSTS;

/// The code of a check of `status`, and the function that finds a kind's part of its flaws.
type Check = (&'static str, fn(&Group) -> Vec<Flaw>);

/// One kind of need. The value is what one machine remembers of it.
///
/// In the state directory and in each message, the fields of all kinds stand side by side in one object. So their
/// names must differ, and a machine of another release leaves out those that it does not know.
pub trait Kind {
    /// What a machine reports.
    type Needs;
    /// The needs of all machines together.
    type Question;
    /// What one machine has of that.
    type Answer;
    const CHECKS: &[Check];

    fn note(&mut self, used: &Use);
    /// Forgets what is settled or gone, once a second. `now` is in milliseconds since 1970. It blocks.
    fn review(&mut self, _coverage: &Coverage, _now: i64) {}
    /// Like [`Self::review`], for what seldom changes and takes longer.
    fn look_up(&mut self, _coverage: &Coverage, _versions: &mut Versions) {}
    /// Without what the owner has accepted to be without.
    fn needs(&self, coverage: &Coverage) -> Self::Needs;
    /// A standby's needs count too, since it may have been the primary of a service that the present one lacks a part
    /// of. The primary's come first.
    fn question(all: &[&Needs]) -> Self::Question;
    /// It blocks.
    fn answer(&self, question: &Self::Question, here: &mut Here<'_>) -> io::Result<Self::Answer>;
}

macro_rules! kinds {
    ($($module:ident::$kind:ident),* $(,)?) => {
        /// What the service has used on this machine outside the mirror.
        ///
        /// That is kept in the state directory. Otherwise a failover would make `status` pass at the very moment at
        /// which it has left those things behind.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        pub struct Touched {
            $(#[serde(flatten)] pub(crate) $module: $module::$kind,)*
        }

        /// What the service has used on one machine, and its owner has not accepted to be without.
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        pub struct Needs {
            $(#[doc = concat!("Of the kind `", stringify!($module), "`.")]
            #[serde(flatten)] pub $module: <$module::$kind as Kind>::Needs,)*
        }

        /// The needs of all machines together.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        pub struct Question {
            $(#[serde(flatten)] $module: <$module::$kind as Kind>::Question,)*
        }

        /// What one machine has of the things in a [`Question`].
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        pub struct Inventory {
            $(#[serde(flatten)] $module: <$module::$kind as Kind>::Answer,)*
        }

        const CHECKS: &[&[Check]] = &[$($module::$kind::CHECKS),*];

        impl Touched {
            pub(crate) fn note(&mut self, used: &Use) {
                $(self.$module.note(used);)*
            }

            pub(crate) fn review(&mut self, coverage: &Coverage, now: i64) {
                $(self.$module.review(coverage, now);)*
            }

            pub(crate) fn look_up(&mut self, coverage: &Coverage, versions: &mut Versions) {
                $(self.$module.look_up(coverage, versions);)*
            }

            /// What this machine reports.
            pub fn needs(&self, coverage: &Coverage) -> Needs {
                Needs { $($module: self.$module.needs(coverage)),* }
            }

            fn answer(&self, question: &Question, here: &mut Here<'_>) -> io::Result<Inventory> {
                Ok(Inventory { $($module: self.$module.answer(&question.$module, here)?),* })
            }
        }

        impl Question {
            /// The primary's needs must come first.
            pub fn of(all: &[&Needs]) -> Self {
                Self { $($module: $module::$kind::question(all)),* }
            }
        }
    };
}

kinds! {
    files::Files,
    packages::Packages,
    accounts::Accounts,
    passwords::Passwords,
    directories::Directories,
    daemons::Daemons,
    host_names::HostNames,
    jobs::Jobs,
    strays::Strays,
}

impl Touched {
    /// It blocks.
    pub(crate) fn load(file: &Path) -> io::Result<Self> {
        match fs::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            bytes => Ok(serde_json::from_slice(&bytes?)?),
        }
    }

    /// It blocks.
    pub(crate) fn save(&self, file: &Path) -> io::Result<()> {
        daemon::durable::write(file, &serde_json::to_vec(self)?, 0o600)
    }

    /// The data that a failover would leave on this machine.
    pub fn gaps(&self, coverage: &Coverage) -> Vec<Gap> {
        self.files.gaps(coverage).chain(self.daemons.gaps()).collect()
    }

    /// As [`crate::bare::Watch`] has last told them.
    pub fn strays(&self) -> BTreeMap<PathBuf, Option<PathBuf>> {
        self.strays.strays.clone()
    }

    /// Whether the service has written to this file, or below this directory.
    pub fn has_written_in(&self, top: &Path) -> bool {
        self.files.has_written_in(top)
    }
}

/// Answers questions, and keeps what need not be read again for the next one.
#[derive(Default)]
pub struct Stocktaker {
    /// Those of the files that were last asked for.
    pub fingerprints: Fingerprints,
    versions: Versions,
}

/// The machine that answers a question.
pub struct Here<'a> {
    stocktaker: &'a mut Stocktaker,
    coverage: &'a Coverage,
    /// What a machine had before it joined came with its installation, and is nobody's change.
    joined: i64,
}

impl Stocktaker {
    /// `joined` is in milliseconds since 1970. It blocks.
    pub fn answer(
        &mut self,
        question: &Question,
        touched: &Touched,
        coverage: &Coverage,
        joined: i64,
    ) -> io::Result<Inventory> {
        touched.answer(question, &mut Here { stocktaker: self, coverage, joined })
    }
}

/// What the machines of a group have said.
#[derive(Debug, Default)]
pub struct Group {
    /// What they were asked.
    pub question: Question,
    /// Those that respond, beginning with the primary.
    pub members: Vec<Member>,
    /// The addresses of all, also of those that do not.
    pub addresses: Vec<String>,
}

/// What one machine has said.
#[derive(Debug, Default)]
pub struct Member {
    /// That of its runner.
    pub address: String,
    /// When it last ran the service, in seconds since 1970.
    pub last_term: Option<RangeInclusive<u64>>,
    /// What the service has used there.
    pub needs: Needs,
    /// `None` if it has not answered the question.
    pub inventory: Option<Inventory>,
}

impl Group {
    /// The flaws that belong to the check of `status` with this code.
    pub fn flaws(&self, code: &str) -> Vec<Flaw> {
        let checks = CHECKS.iter().copied().flatten().filter(|(own, _)| *own == code);
        checks.flat_map(|(_, function)| function(self)).collect()
    }

    /// The machine whose definition of the service all are going to have, once these steps are taken.
    pub fn definer<'a>(&self, remedies: impl Iterator<Item = &'a Remedy> + Clone) -> Option<&str> {
        let gives_definition = |member: &&Member| {
            let defines = |file: &PathBuf| member.needs.files.single_files.contains(file);
            remedies.clone().any(|remedy| matches!(remedy, Remedy::Copy { file, copy } if copy.source == member.address && defines(file)))
        };
        Some(&self.members.iter().find(gives_definition).or(self.members.first())?.address)
    }

    /// The machines that have said what they have.
    fn answers(&self) -> impl Iterator<Item = (&Member, &Inventory)> {
        self.members.iter().filter_map(|member| Some((member, member.inventory.as_ref()?)))
    }

    /// `None` if it has not said what it has.
    fn primary(&self) -> Option<(&Member, &Inventory)> {
        let primary = self.members.first()?;
        Some((primary, primary.inventory.as_ref()?))
    }

    /// The machine to take something from: the primary if the service has used it there, or else a standby.
    fn first_to_need(&self, has_it: impl Fn(&Needs) -> bool) -> Option<&Member> {
        self.members.iter().find(|member| has_it(&member.needs))
    }
}

impl Member {
    fn takes(&self, item: Item, source: &Self) -> Remedy {
        Remedy::Take {
            machine: self.address.clone(),
            supply: Supply { item, source: source.address.clone() },
        }
    }
}
