//! The directories that the service needs without their files, such as those for its logs and its sockets.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use standby::Item;
use terminal_text::word;

use super::bounds::insert_if_text;
use super::{Check, Group, Here, Kind, Needs};
use crate::coverage::{Coverage, Subject};
use crate::flaw::Flaw;
use crate::machine::is_gone;
use crate::uses::Use;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Directories {
    #[serde(rename = "volatile_directories")]
    pub(super) paths: BTreeSet<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Missing {
    pub(super) missing_directories: BTreeSet<PathBuf>,
}

impl Kind for Directories {
    type Needs = Self;
    type Question = Self;
    type Answer = Missing;
    const CHECKS: &[Check] = &[("directories_present", directories_are_present)];

    fn note(&mut self, used: &Use) {
        if let Use::Volatile(directory) = used {
            insert_if_text(&mut self.paths, directory);
        }
    }

    fn review(&mut self, coverage: &Coverage, _: i64) {
        self.paths.retain(|directory| !coverage.is_mirrored(directory) && !is_gone(directory));
    }

    fn needs(&self, coverage: &Coverage) -> Self {
        let created_by_systemd = &coverage.installed.created_directories;
        let is_open = |directory: &&PathBuf| {
            !coverage.settles_path(directory)
                && !created_by_systemd.iter().any(|own| own.starts_with(directory))
        };
        Self { paths: self.paths.iter().filter(is_open).cloned().collect() }
    }

    fn question(all: &[&Needs]) -> Self {
        Self { paths: all.iter().flat_map(|needs| needs.directories.paths.clone()).collect() }
    }

    fn answer(&self, question: &Self, _: &mut Here<'_>) -> io::Result<Missing> {
        Ok(Missing {
            missing_directories: question.paths.iter().filter(|path| !path.is_dir()).cloned().collect(),
        })
    }
}

fn directories_are_present(group: &Group) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    for (machine, inventory) in group.answers() {
        for directory in &inventory.directories.missing_directories {
            let Some(source) = group.first_to_need(|needs| needs.directories.paths.contains(directory))
            else {
                continue;
            };

            let text = format!(
                "The service uses the directory {} on {}, and {} lacks it: run `standby-runner protect`, or {}.",
                word(directory),
                source.address,
                machine.address,
                Subject::Path(directory.clone()).way_to_accept()
            );
            flaws.push(
                Flaw::stated(text).settled_by([machine.takes(Item::Directory(directory.clone()), source)]),
            );
        }
    }
    flaws
}
