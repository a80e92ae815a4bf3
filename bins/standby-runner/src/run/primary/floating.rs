//! Keeps the floating addresses on this machine while it is the primary.
//!
//! Two holders cannot harm the data, since neither the gate nor the lease depends on an address. So this only has to be
//! prompt, and the kernel's lifetime takes the address from a runner that is frozen or dead.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use floating_address::FloatingAddress;
use gone::clock;
use tokio::time::{Instant, sleep, sleep_until};

use crate::run::state::board::Observations;
use crate::run::state::node::Node;

/// For two expiries, the last primary may still answer for the address. After that, an announcement now and then wins
/// back a neighbour that has missed the others.
const ANNOUNCE_AT_FIRST: Duration = Duration::from_millis(500);
const ANNOUNCE_LATER: Duration = Duration::from_secs(10);
/// A reset has to leave while its source is still an address of this machine.
const RESET_BEFORE_END: Duration = Duration::from_millis(500);
const INSPECT_EVERY: Duration = Duration::from_secs(1);

pub(crate) async fn keep(node: Arc<Node>) {
    if node.run.floating_addresses.is_empty() {
        return;
    }
    tokio::join!(hold_in_each_term(&node), watch_uplink(&node));
}

/// The primary and the standbys make the same check, or the service would move from each machine to the next.
async fn watch_uplink(node: &Node) {
    let section = node.board.section();
    loop {
        let uplink_troubles = for_each_address(node, FloatingAddress::check_link).await;
        let is_up = uplink_troubles.is_empty();
        section.publish(Observations { uplink_troubles, ..Observations::default() });

        node.update(|machine| machine.set_uplink(is_up));
        sleep(INSPECT_EVERY).await;
    }
}

async fn hold_in_each_term(node: &Node) {
    let mut terms = node.term.subscribe();
    let mut held_until = None;
    loop {
        tokio::select! {
            _ = terms.wait_for(Option::is_some) => {}
            () = stand_by(node, held_until) => {}
        }
        tokio::select! {
            _ = terms.wait_for(Option::is_none) => {}
            () = hold(node, &mut held_until) => {}
        }
        node.has_tried_addresses.send_replace(false);
    }
}

/// The service may want to listen on them, so it starts only after the first attempt to add them.
pub(super) async fn until_tried(node: &Node) {
    if !node.run.floating_addresses.is_empty() {
        let _ = node.has_tried_addresses.subscribe().wait_for(|has_tried| *has_tried).await;
    }
}

async fn hold(node: &Node, held_until: &mut Option<Instant>) {
    let section = node.board.section();
    let expiry = node.run.timing.expiry;
    let began = Instant::now();
    let mut announced: Option<Instant> = None;

    loop {
        let is_early = began.elapsed() < 2 * expiry;
        let announces = is_early || announced.is_none_or(|last| last.elapsed() >= ANNOUNCE_LATER);
        let lifetime = node.plan().deadline.saturating_sub(clock::now()).min(expiry);

        if !lifetime.is_zero() {
            let seconds = lifetime.as_secs_f64().ceil() as u64;
            *held_until = Some(Instant::now() + Duration::from_secs(seconds));

            let renew = move |address: FloatingAddress| {
                address.hold(seconds).and_then(|()| if announces { address.announce() } else { Ok(()) })
            };
            let address_troubles = for_each_address(node, renew).await;
            let is_well = address_troubles.is_empty();
            section.publish(Observations { address_troubles, ..Observations::default() });

            if announces || !is_well {
                announced = is_well.then(Instant::now);
            }
        }

        node.has_tried_addresses.send_replace(true);
        sleep(if is_early { ANNOUNCE_AT_FIRST.min(expiry / 4) } else { expiry / 4 }).await;
    }
}

/// After a switchover, the address stays until it runs out, so that the clients that wait here still get their response.
async fn stand_by(node: &Node, held_until: Option<Instant>) {
    if let Some(end) = held_until {
        sleep_until(end - RESET_BEFORE_END).await;
        node.addresses_end.notify_waiters();
    }
    std::future::pending().await
}

/// Returns the failures.
async fn for_each_address(
    node: &Node,
    work: impl Fn(FloatingAddress) -> io::Result<()> + Send + 'static,
) -> Vec<String> {
    let addresses = node.run.floating_addresses.clone();
    let trouble = move |address: FloatingAddress| {
        work(address)
            .err()
            .map(|error| format!("it cannot have the floating address {address}, because {error}"))
    };
    threads::blocking(move || addresses.into_iter().filter_map(trouble).collect()).await
}
