//! What someone has changed in a standby's [bare](crate::bare) directories, in the belief that the service would see it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use terminal_text::word;

use super::bounds::as_text;
use super::{Check, Group, Here, Kind, Needs};
use crate::coverage::{Coverage, Subject};
use crate::flaw::Flaw;
use crate::uses::Use;

const MOST_NAMED: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Strays {
    /// Each with the service's version in the machine's copy, if that belongs in its place.
    pub(crate) strays: BTreeMap<PathBuf, Option<PathBuf>>,
}

impl Kind for Strays {
    type Needs = Self;
    type Question = ();
    type Answer = ();
    const CHECKS: &[Check] = &[("standbys_untouched", are_untouched)];

    fn note(&mut self, used: &Use) {
        if let Use::Strays(strays) = used {
            self.strays =
                strays.iter().map(|(path, model)| (as_text(path), model.as_deref().map(as_text))).collect();
        }
    }

    fn needs(&self, coverage: &Coverage) -> Self {
        let mut open = self.clone();
        open.strays.retain(|path, _| coverage.is_mirrored(path) && !coverage.ignores_path(path));
        open
    }

    fn question(_: &[&Needs]) {}

    fn answer(&self, (): &(), _: &mut Here<'_>) -> io::Result<()> {
        Ok(())
    }
}

/// Only a person can tell how such a change fits the service's files, so `protect` has no remedy.
fn are_untouched(group: &Group) -> Vec<Flaw> {
    let mut flaws = Vec::new();

    for (index, member) in group.members.iter().enumerate() {
        for (path, model) in &member.needs.strays.strays {
            let undo = match model {
                Some(model) => format!(
                    "replace it with the service's version, which is {} there if the service has one",
                    word(model)
                ),
                None => "move it out of its directory".to_owned(),
            };
            // The mount covers it now.
            let first = if index == 0 { "run `standby-runner switchover` to see it, " } else { "" };

            flaws.push(Flaw::stated(format!(
                "{} was changed on the standby {}, where the service does not see it: {first}make that change on the \
                 primary if you want it, and then, on the standby, {undo}, or {}.",
                word(path),
                member.address,
                Subject::Path(path.clone()).way_to_accept()
            )));
        }
    }
    Flaw::at_most(MOST_NAMED, flaws)
}
