//! Tells the owner if other users can get at this machine's copy. A new copy is refused such a place, but one that
//! is there already goes on running.

use std::sync::Arc;
use std::time::Duration;

use crate::privacy;
use crate::protocol::{Concern, Finding};
use crate::run::state::board::Observations;
use crate::run::state::node::Node;

const LOOK_EVERY: Duration = Duration::from_secs(5);

pub(crate) async fn keep_looking(node: Arc<Node>) {
    let section = node.board.section();
    loop {
        let exposure = node.on_disk(|copy| privacy::exposure_of_state_dir(copy.path())).await;
        let findings = Vec::from_iter(exposure.map(|text| Finding::new(Concern::Privacy, text)));

        section.publish(Observations { findings, ..Observations::default() });
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
