//! Notices a service that hangs, without knowing its protocol: it sends nothing, and leaves its input unread.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;

use crate::protocol::{Concern, Finding};
use crate::run::host::entrances::Entrance;
use crate::run::state::board::{Observations, Section};
use crate::run::state::term::Service;

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// A service may be busy with one request for a while, and read no other meanwhile.
const LOOKS_OF_A_HANG: u32 = 6;

pub(crate) async fn watch(service: &Service, section: Section) -> Infallible {
    let entrances = service.until_started().await;
    service.readiness.until_working().await;

    let mut backlog = Backlog::default();
    loop {
        let responses = service.traffic.responses();
        sleep(LOOK_EVERY).await;

        // The tables are long on a busy machine, and a service that responds needs no look at them.
        let entrances = entrances.clone();
        let unread = match service.traffic.responses() == responses {
            true => {
                threads::blocking(move || entrances.iter().flat_map(Entrance::unread_input).collect()).await
            }
            false => BTreeMap::new(),
        };
        backlog.update(unread);

        let findings = backlog.is_stuck().then(finding).into_iter().collect();
        section.publish(Observations { findings, ..Observations::default() });
    }
}

fn finding() -> Finding {
    let seconds = (LOOK_EVERY * LOOKS_OF_A_HANG).as_secs();
    let text = format!(
        "the service has neither read its clients nor responded for over {seconds} s: read its log, and restart it on \
         another machine with `standby-runner switchover`"
    );
    Finding::new(Concern::Hang, text)
}

/// For each socket with unread input: how much that is, and for how many looks it has not shrunk.
#[derive(Default)]
struct Backlog(BTreeMap<String, (u64, u32)>);

impl Backlog {
    fn update(&mut self, unread: BTreeMap<String, u64>) {
        let earlier = std::mem::take(&mut self.0);
        for (socket, amount) in unread {
            let looks = match earlier.get(&socket) {
                Some((before, looks)) if *before <= amount => looks + 1,
                _ => 0,
            };
            self.0.insert(socket, (amount, looks));
        }
    }

    fn is_stuck(&self) -> bool {
        self.0.values().any(|(_, looks)| *looks >= LOOKS_OF_A_HANG)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each look has what one socket has not read.
    fn is_stuck_after(looks: &[u64]) -> bool {
        let mut backlog = Backlog::default();
        for amount in looks {
            backlog.update((*amount > 0).then(|| ("socket".to_owned(), *amount)).into_iter().collect());
        }
        backlog.is_stuck()
    }

    #[test]
    fn only_input_that_never_shrinks_is_a_hang() {
        assert!(is_stuck_after(&[1, 1, 2, 2, 3, 3, 3]));

        assert!(!is_stuck_after(&[1, 1, 2, 2, 3, 3]));
        assert!(!is_stuck_after(&[1, 1, 2, 2, 3, 3, 3, 0]));
        // A service that only receives, and is slower than its client.
        assert!(!is_stuck_after(&[90, 95, 80, 99, 99, 70, 90, 95, 85]));
    }
}
