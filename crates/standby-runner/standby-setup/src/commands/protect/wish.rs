//! What `protect` is asked to do. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use service_needs::{Errand, FileCopy, Remedy};
use standby::{Amendments, Supply};

use super::group::Machines;

/// All that one `protect` is to do.
#[derive(Clone, Debug, Default)]
pub struct Wish {
    /// Its files are the primary's.
    pub additions: Amendments,
    /// Further files, each from the machine that it names.
    pub copies: BTreeMap<PathBuf, FileCopy>,
    /// What each machine takes from others, by its address.
    pub supplies: BTreeMap<String, BTreeSet<Supply>>,
    /// Each with the address of the machine that runs it.
    pub errands: BTreeSet<(String, Errand)>,
}

impl From<Amendments> for Wish {
    fn from(additions: Amendments) -> Self {
        Self { additions, ..Self::default() }
    }
}

impl Wish {
    /// Files as the machine with this address has them.
    pub fn of_files(files: BTreeSet<PathBuf>, source: String) -> Self {
        let copy = FileCopy { source, is_removal: false };
        Self { copies: files.into_iter().map(|file| (file, copy.clone())).collect(), ..Self::default() }
    }

    /// The passwords of these users, as the machine with this address has them.
    pub fn of_passwords(users: &[String], source: &str, machines: &Machines) -> Self {
        let others = machines.standbys.iter().chain([&machines.primary]).filter(|machine| *machine != source);
        let errands = others.flat_map(|machine| {
            users.iter().map(|user| {
                (machine.clone(), Errand::TakePassword { user: user.clone(), source: source.to_owned() })
            })
        });
        Self { errands: errands.collect(), ..Self::default() }
    }

    /// Without those whose files this machine has yet to get, and which it therefore cannot judge.
    pub(super) fn units_that_are_on(&self, machine: &str) -> BTreeSet<String> {
        let is_awaited = |unit: &String| {
            self.copies.iter().any(|(file, copy)| file.ends_with(unit) && copy.source != machine)
        };
        self.additions.units.iter().filter(|unit| !is_awaited(unit)).cloned().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.additions.is_empty()
            && self.copies.is_empty()
            && self.supplies.is_empty()
            && self.errands.is_empty()
    }

    /// What one of the [parts](Self::parts_of) is about.
    pub(super) fn subject(&self) -> String {
        let directories = self.additions.directories.iter().map(|directory| directory.display().to_string());
        let ports = self.additions.ports.iter().map(|port| format!("Port {port}"));
        let supplies = self.supplies.keys().map(|machine| format!("What {machine} lacks"));
        directories
            .chain(ports)
            .chain(supplies)
            .next()
            .unwrap_or("The single files, passwords and jobs".to_owned())
    }

    pub(super) fn add(&mut self, more: Self) {
        self.additions.add(&more.additions);
        self.copies.extend(more.copies);
        self.supplies.extend(more.supplies);
        self.errands.extend(more.errands);
    }

    /// The remedies in parts that can each be refused without the others. The accounts of one machine are one part,
    /// since they may have each other's ids.
    pub(super) fn parts_of(remedies: &BTreeSet<Remedy>) -> Vec<Self> {
        let is_inner = |inner: &PathBuf| {
            let is_around = |outer: &PathBuf| inner != outer && inner.starts_with(outer);
            remedies.iter().any(|other| matches!(other, Remedy::Mirror { directory } if is_around(directory)))
        };

        let mut parts = Vec::new();
        let mut of_files = Self::default();
        let mut supplies: BTreeMap<String, BTreeSet<Supply>> = BTreeMap::new();
        for remedy in remedies.iter().cloned() {
            match remedy {
                Remedy::Mirror { directory } if !is_inner(&directory) => {
                    parts
                        .push(Amendments { directories: [directory].into(), ..Amendments::default() }.into());
                }
                Remedy::Port { number } => {
                    parts.push(
                        Amendments { ports: [number.to_string()].into(), ..Amendments::default() }.into(),
                    );
                }
                // It may need its files.
                Remedy::Unit { name } => _ = of_files.additions.units.insert(name),
                Remedy::Copy { file, copy } => _ = of_files.copies.insert(file, copy),
                Remedy::Take { machine, supply } => _ = supplies.entry(machine).or_default().insert(supply),
                Remedy::Errand { machine, errand } => _ = of_files.errands.insert((machine, errand)),
                Remedy::Mirror { .. } | Remedy::Unknown => {}
            }
        }

        parts.extend(
            supplies.into_iter().map(|of_machine| Self { supplies: [of_machine].into(), ..Self::default() }),
        );
        parts.extend((!of_files.is_empty()).then_some(of_files));
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_inside_another_is_mirrored_with_that() {
        let mirror = |directory: &str| Remedy::Mirror { directory: directory.into() };
        let parts = Wish::parts_of(&[mirror("/srv/a"), mirror("/srv/a/b"), mirror("/srv/ab")].into());

        let directories = parts.iter().flat_map(|part| &part.additions.directories);
        assert!(directories.eq(&["/srv/a", "/srv/ab"].map(PathBuf::from)));
    }

    #[test]
    fn a_step_of_a_later_version_is_left_out() {
        let remedy: Remedy = serde_json::from_str(r#"{"step":"reboot","machine":"m1"}"#).unwrap();
        assert!(Wish::parts_of(&[remedy].into()).is_empty());
    }
}
