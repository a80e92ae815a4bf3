//! Keeps this machine's own version of the mirrored directories from passing for the service's, while it is a standby.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use managed_service::Service;
use service_needs::bare::{Turn, Watch};
use service_needs::gaps::Gap;
use service_needs::{BlindSpot, Coverage, Use};
use terminal_text::word;
use tokio::time::sleep;

use crate::copy::DATA;
use crate::run::checks::usage::tell;
use crate::run::examination::plan_of;
use crate::run::host::openers::Openers;
use crate::run::host::processor_time;
use crate::run::state::board::Observations;
use crate::run::state::node::Node;

const SHORTEST_REST: Duration = Duration::from_secs(1);
const LONGEST_REST: Duration = Duration::from_secs(60);
/// The pause after a look is this many times its processor time.
const REST_FACTOR: u32 = 200;

/// End the `turn` before the directories are mounted.
pub(crate) async fn keep(node: &Arc<Node>, turn: Turn) -> Infallible {
    // A mount point has no files of its own.
    if !node.layout().has_directories() {
        std::future::pending::<()>().await;
    }

    let section = node.board.section();
    let own_node = node.clone();
    let mut keeper = threads::blocking(move || Keeper::new(own_node, turn)).await;
    loop {
        let (seen, cost);
        (keeper, (seen, cost)) = threads::blocking(move || {
            let result = processor_time(|| keeper.look());
            (keeper, result)
        })
        .await;

        section.publish(seen);
        sleep((cost * REST_FACTOR).clamp(SHORTEST_REST, LONGEST_REST)).await;
    }
}

struct Keeper {
    node: Arc<Node>,
    turn: Turn,
    watch: Watch,
    /// `None` without `CAP_SYS_ADMIN` or fanotify.
    openers: Option<Openers>,
}

impl Keeper {
    fn new(node: Arc<Node>, turn: Turn) -> Self {
        let strays = node.board.read().touched.unwrap_or_default().strays();
        let watch = Watch::new(node.config.id.as_str(), turn.clone(), needed_here(&node), strays);
        Self { node, turn, watch, openers: Openers::start().ok() }
    }

    fn look(&mut self) -> Observations {
        let Self { node, turn, watch, openers } = self;
        let began = Instant::now();
        let coverage = node.coverage();
        let primary = node.record().and_then(|record| record.primary_address().map(str::to_owned));
        let primary = primary.filter(|primary| *primary != node.run.address && node.is_in_sync());
        let known_strays = watch.strays().clone();

        let mut problems = Vec::new();
        for directory in &node.layout().directories {
            let live = node.copy.path().join(DATA).join(&directory.in_copy);
            let visits = || openers.as_ref().map(Openers::visits).unwrap_or_default();

            match watch.look((&directory.place, &live), primary.as_deref(), &coverage, visits) {
                Ok(inner) => {
                    _ = openers.take_if(|openers| {
                        turn.during(|| openers.watch(&inner)).is_some_and(|watched| watched.is_err())
                    })
                }
                Err(error) => problems.push(format!(
                    "cannot look after this machine's own {} ({error}): check its disk",
                    word(&directory.place)
                )),
            }
        }

        for directory in &released(node, watch, &coverage) {
            if let Err(error) = watch.release(directory) {
                problems.push(format!(
                    "cannot give {} its own files back ({error}): check its disk",
                    word(directory)
                ));
            }
        }

        if *watch.strays() != known_strays {
            tell(node, Use::Strays(watch.strays().clone()));
        }
        for visitor in openers.iter().flat_map(|openers| openers.take(began)) {
            tell(node, Use::Visit { visitor, is_change: false });
        }

        let gaps = Vec::from_iter(openers.is_none().then_some(Gap::Unknown(BlindSpot::Files)));
        Observations { problems, gaps, ..Observations::default() }
    }
}

/// The directories that have left the mirror, by `protect --undo` or after a `protect` has failed.
fn released(node: &Node, watch: &Watch, coverage: &Coverage) -> BTreeSet<PathBuf> {
    let amendments = node.amendments();
    let former = amendments.dropped.difference(&amendments.directories).chain(watch.places());

    let is_in_mirror = |directory: &PathBuf| coverage.places.iter().any(|place| directory.starts_with(place));
    former.filter(|directory| !is_in_mirror(directory)).cloned().collect()
}

/// The files that the runner, systemd and Compose read before any copy is mounted.
fn needed_here(node: &Node) -> BTreeSet<PathBuf> {
    let service = &node.run.service;
    let mut files = node.installation.condition.borrow().findings.files.clone();

    files.extend(plan_of(node, service).and_then(|plan| plan.project_files()).unwrap_or_default());
    if let Service::Compose(project) = service {
        files.insert(project.file.clone());
    }
    files.extend(node.run.own_files.iter().cloned().chain(std::env::current_exe()));

    let behind_links: Vec<PathBuf> = files.iter().filter_map(|file| file.canonicalize().ok()).collect();
    files.into_iter().chain(behind_links).collect()
}
