//! Asks each machine what it has at the paths that the service reads outside the mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;

use super::group::{Survey, call_machine};
use crate::peer::{Keys, within};
use crate::protocol::{Answer, Call, Details, Fingerprint};

/// A machine reads each file once, and knows it from then on.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ComparedFiles {
    pub(super) paths: Vec<PathBuf>,
    /// By address, each in the order of the paths.
    pub(super) machines: BTreeMap<String, Answer<Vec<Fingerprint>>>,
}

impl ComparedFiles {
    /// A standby's paths count too, since it may have been the primary of a service that this one lacks a file of.
    pub(super) async fn ask(keys: &Keys, survey: &Survey) -> Self {
        let services = survey.answering().filter_map(|machine| machine.service.as_ref());
        let paths: BTreeSet<&PathBuf> = services.flat_map(|service| &service.compared_files).collect();
        let paths: Vec<PathBuf> = paths.into_iter().cloned().collect();
        if paths.is_empty() {
            return Self::default();
        }

        let call = Call::Fingerprints(paths.clone());
        let ask = async |machine: &Details| {
            let answer = within(TIMEOUT, call_machine(keys, &machine.address, &call)).await;
            (machine.address.clone(), answer.map_err(|error| error.to_string()))
        };
        let able =
            survey.answering().filter(|machine| machine.knows_amendments() && !machine.report.disk_stalls);
        Self { paths, machines: join_all(able.map(ask)).await.into_iter().collect() }
    }
}
