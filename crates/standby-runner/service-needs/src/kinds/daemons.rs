//! The daemons of the same machine that the service calls. One with data must move with the service, and one without
//! need only run everywhere.

use std::collections::BTreeSet;
use std::io;

use managed_service::sockets::{self, Endpoint};
use serde::{Deserialize, Serialize};
use terminal_text::word;

use super::bounds::insert_name;
use super::{Check, Group, Here, Kind, Needs};
use crate::coverage::Coverage;
use crate::flaw::Flaw;
use crate::gaps::Gap;
use crate::installed_files::Versions;
use crate::uses::{Daemon, Use};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Daemons {
    #[serde(rename = "daemons")]
    called: BTreeSet<Daemon>,
    /// Those that listened at the last look.
    #[serde(skip)]
    listening: Vec<Daemon>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoints {
    endpoints: BTreeSet<Endpoint>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Silent {
    silent_endpoints: BTreeSet<Endpoint>,
}

impl Daemons {
    pub(super) fn gaps(&self) -> impl Iterator<Item = Gap> {
        self.listening.iter().filter(|daemon| daemon.keeps_data).cloned().map(Gap::Daemon)
    }
}

impl Kind for Daemons {
    type Needs = Self;
    type Question = Endpoints;
    type Answer = Silent;
    const CHECKS: &[Check] = &[("daemons_follow", daemons_listen)];

    fn note(&mut self, used: &Use) {
        if let Use::Call(daemon) = used {
            self.called.retain(|known| known.endpoint != daemon.endpoint);
            insert_name(&mut self.called, daemon.clone());
        }
    }

    fn look_up(&mut self, coverage: &Coverage, _: &mut Versions) {
        self.called.retain(|daemon| !daemon.unit.as_ref().is_some_and(|unit| coverage.units.contains(unit)));

        let silent = silent_among(self.called.iter().map(|daemon| daemon.endpoint.clone()).collect());
        self.listening =
            self.called.iter().filter(|daemon| !silent.contains(&daemon.endpoint)).cloned().collect();
    }

    fn needs(&self, coverage: &Coverage) -> Self {
        let is_open = |daemon: &&Daemon| !daemon.keeps_data && !coverage.ignores(&daemon.subject());
        Self { called: self.listening.iter().filter(is_open).cloned().collect(), ..Self::default() }
    }

    fn question(all: &[&Needs]) -> Endpoints {
        let called = all.iter().flat_map(|needs| &needs.daemons.called);
        Endpoints { endpoints: called.map(|daemon| daemon.endpoint.clone()).collect() }
    }

    fn answer(&self, question: &Endpoints, _: &mut Here<'_>) -> io::Result<Silent> {
        Ok(Silent { silent_endpoints: silent_among(question.endpoints.clone()) })
    }
}

fn silent_among(mut endpoints: BTreeSet<Endpoint>) -> BTreeSet<Endpoint> {
    if !endpoints.is_empty() {
        let listening = sockets::endpoints();
        endpoints.retain(|endpoint| !listening.contains_key(endpoint));
    }
    endpoints
}

fn daemons_listen(group: &Group) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    let called = || group.members.iter().flat_map(|member| &member.needs.daemons.called);

    for (machine, inventory) in group.answers() {
        for endpoint in &inventory.daemons.silent_endpoints {
            let Some(daemon) = called().find(|daemon| daemon.endpoint == *endpoint) else { continue };

            flaws.push(Flaw::stated(format!(
                "The service calls {} at {endpoint}, where nothing listens on {}: install and enable that daemon there, or {}.",
                daemon.unit.as_ref().map_or("a daemon".to_owned(), word),
                machine.address,
                daemon.subject().way_to_accept()
            )));
        }
    }
    flaws
}
