//! Elections on ZooKeeper through the whole library.

use std::time::Duration;

use reception::{Elector, Options};
use supervise::Boottime;
use testkit::{FaultLink, Share, eventually};

use super::harness::{LIMIT, options, service};

struct Candidate {
    link: FaultLink,
    elector: Elector,
}

fn stand(server: &Share, id: &str, options: &Options) -> Candidate {
    let link = FaultLink::to(server.addr());
    let client =
        reception::dial(&server.url_at(link.addr()), Options { fresh: true, ..options.clone() }).unwrap();
    Candidate { link, elector: client.elector(service(id)) }
}

/// The leader; panics when there are two.
fn leader(candidates: &[Candidate]) -> Option<(usize, u64)> {
    let states = candidates.iter().map(|one| one.elector.now()).enumerate();
    let mut leading: Vec<_> = states
        .filter_map(|(number, state)| match state {
            reception::Candidate::Leading { token, until } => Some((number, token, until)),
            _ => None,
        })
        .collect();
    // The states were read one by one, so a term may have ended since.
    let now = Boottime::now();
    leading.retain(|(_, _, until)| *until > now);
    assert!(leading.len() < 2, "two lead: {leading:?}");
    leading.first().map(|(number, token, _)| (*number, *token))
}

pub(crate) async fn a_leader_that_is_cut_off_steps_down_before_the_next_one_leads(server: &Share) {
    // A short session, because each round waits for it to expire. A candidate that loses it on a busy machine
    // rejoins the queue.
    let options = Options { ttl: Duration::from_millis(1500), timeout: Duration::from_secs(2), ..options() };
    let candidates: Vec<_> = ["a", "b", "c"].iter().map(|id| stand(server, id, &options)).collect();
    let (mut leads_now, mut token) = eventually("a first leader", LIMIT, async || leader(&candidates)).await;
    for round in 0..4 {
        if round % 2 == 0 {
            candidates[leads_now].link.blackhole()
        } else {
            candidates[leads_now].link.cut()
        }
        let (next, new_token) = eventually("another leader", LIMIT, async || {
            leader(&candidates).filter(|(number, _)| *number != leads_now)
        })
        .await;
        assert!(new_token > token, "{new_token} after {token}");
        candidates[leads_now].link.heal();
        (leads_now, token) = (next, new_token);
    }
    // The candidate that was cut off is in the queue again, behind the others.
    candidates[leads_now].elector.cancel().await;
    eventually("another leader", LIMIT, async || leader(&candidates).filter(|(_, new)| *new > token)).await;
}
