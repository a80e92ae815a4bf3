//! What a service may do that no runner can protect. A new group is refused for it, and an existing one fails `status`.

mod memory;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use managed_service::{Description, arguments_of, starts_container};
use serde::Deserialize;

const IGNORE_FENCING: &str = "ignore-fencing";
const IGNORE_MEMORY: &str = "ignore-memory";

/// A reason for a refusal. Each text says what the service does, and what to change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hazard {
    /// It starts a container or a unit that would outlive the lease.
    Unfenced(String),
    /// It acknowledges writes that are in no file yet.
    Memory(String),
}

impl Hazard {
    /// The processes of a service that runs say more than its command lines. It blocks.
    pub fn of_service(description: &Description) -> BTreeSet<Self> {
        let in_containers = description.containers.values().flatten();
        let pids: Vec<i32> = description.pids.iter().chain(in_containers).copied().collect();

        let mut hazards: BTreeSet<Self> = description.unfenced.iter().cloned().map(Self::Unfenced).collect();
        if hazards.is_empty() {
            hazards.extend(Self::of_container_clients(&pids));
        }

        if pids.is_empty() {
            hazards
                .extend(description.starts.iter().flat_map(|line| memory::of_line(line)).map(Self::Memory));
        } else {
            hazards.extend(Self::of_memory(&pids, &description.starts, &Path::to_owned));
        }
        hazards
    }

    /// Finds what no script shows, such as a `docker run` from a compiled program. It blocks.
    pub fn of_container_clients(pids: &[i32]) -> Option<Self> {
        let text = "the service starts a container, which the runner cannot stop, and so may run twice: describe it in a \
                    compose file, and use `compose`";
        pids.iter().any(|pid| starts_container(&arguments_of(*pid))).then(|| Self::Unfenced(text.to_owned()))
    }

    /// `starts` are the service's command lines, and `locate` tells where a file that they name can be read. It blocks.
    pub fn of_memory(pids: &[i32], starts: &[String], locate: &dyn Fn(&Path) -> PathBuf) -> BTreeSet<Self> {
        pids.iter().filter_map(|pid| memory::of_process(*pid, starts, locate)).map(Self::Memory).collect()
    }

    /// What the service does, and what to change.
    pub fn text(&self) -> &str {
        let (Self::Unfenced(text) | Self::Memory(text)) = self;
        text
    }

    /// The setting that accepts it, which is also a flag.
    pub fn setting(&self) -> &'static str {
        match self {
            Self::Unfenced(_) => IGNORE_FENCING,
            Self::Memory(_) => IGNORE_MEMORY,
        }
    }
}

/// The kinds of [`Hazard`] that the owner has accepted.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Overrides {
    /// For [`Hazard::Unfenced`].
    pub ignore_fencing: bool,
    /// For [`Hazard::Memory`].
    pub ignore_memory: bool,
}

impl Overrides {
    /// Whether this one is no reason for a refusal or a finding.
    pub fn accept(self, hazard: &Hazard) -> bool {
        match hazard {
            Hazard::Unfenced(_) => self.ignore_fencing,
            Hazard::Memory(_) => self.ignore_memory,
        }
    }

    /// The names of those that are on.
    pub fn settings(self) -> impl Iterator<Item = &'static str> {
        let all = [(IGNORE_FENCING, self.ignore_fencing), (IGNORE_MEMORY, self.ignore_memory)];
        all.into_iter().filter_map(|(name, is_on)| is_on.then_some(name))
    }

    /// A sentence on all that are not accepted, with their remedies and flags. `None` if there are none.
    pub fn refusal(self, hazards: &BTreeSet<Hazard>) -> Option<String> {
        let open = hazards.iter().filter(|hazard| !self.accept(hazard));
        let clauses: Vec<String> = open
            .map(|hazard| format!("{}, or accept that with --{}", hazard.text(), hazard.setting()))
            .collect();

        (!clauses.is_empty()).then(|| clauses.join("; also, "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_override_accepts_only_its_own_kind() {
        let description = Description {
            starts: vec!["/usr/sbin/mosquitto".to_owned()],
            unfenced: vec!["it starts a container".to_owned()],
            ..Description::default()
        };
        let hazards = Hazard::of_service(&description);
        let refusal =
            |ignore_fencing, ignore_memory| Overrides { ignore_fencing, ignore_memory }.refusal(&hazards);

        assert_eq!(
            refusal(false, true).unwrap(),
            "it starts a container, or accept that with --ignore-fencing"
        );
        assert!(refusal(true, false).unwrap().starts_with("Mosquitto"));
        assert_eq!(refusal(true, true), None);
    }
}
