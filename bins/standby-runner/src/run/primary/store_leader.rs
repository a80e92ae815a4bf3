//! Keeps a slow machine from leading the store.
//!
//! Every write of the store passes its leader. With that on a slow machine, the primary could neither renew its lease
//! nor record that it has dropped that machine.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use daemon::settings::Address;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, sleep_until};

use crate::run::state::node::Node;

/// A standby may respond this much later than another.
const TOLERANCE: Duration = Duration::from_millis(100);
/// The store takes no writes while its leader moves, so a move that does not help must not be tried again and again.
const PAUSE_AFTER_FINDING: Duration = Duration::from_secs(30);

/// Calls that go to all standbys at once.
///
/// A standby is late only in comparison with another. If all are slow, the fault may be the primary's.
#[derive(Default)]
pub(super) struct Round {
    /// The address of the standby that has responded first.
    quickest: SetOnce<String>,
    has_finding: AtomicBool,
    paused_until: Option<Instant>,
}

impl Round {
    /// Runs the call to one standby to its end. As soon as that is late, `on_late` gets the quickest standby.
    pub(super) async fn watch<T, E>(
        &self,
        standby: &str,
        call: impl Future<Output = Result<T, E>>,
        on_late: impl FnOnce(&str),
    ) -> Result<T, E> {
        let mut call = pin!(call);
        let result = tokio::select! {
            biased;
            result = &mut call => result,
            quickest = self.until_late() => {
                self.has_finding.store(true, Ordering::Relaxed);
                on_late(quickest);
                call.await
            }
        };

        if result.is_ok() {
            let _ = self.quickest.set(standby.to_owned());
        }
        result
    }

    pub(super) fn next(self) -> Self {
        let new_pause = self.has_finding.into_inner().then(|| Instant::now() + PAUSE_AFTER_FINDING);
        Self { paused_until: new_pause.or(self.paused_until), ..Self::default() }
    }

    async fn until_late(&self) -> &str {
        if let Some(end) = self.paused_until {
            sleep_until(end).await;
        }

        let quickest = self.quickest.wait().await;
        sleep(TOLERANCE).await;
        quickest
    }
}

/// Does nothing unless the store has a member on that standby's host, and this one leads. The member on the host of
/// the runner `successor` is preferred.
pub(super) fn begin_move(node: &Node, standby: &str, successor: &str) {
    let (Some(from), Some(to)) = (host_of(standby), host_of(successor)) else { return };
    let store = node.config.lock.clone();
    let timeout = node.run.timing.expiry;
    let standby = standby.to_owned();

    tokio::spawn(async move {
        let Some(moving) = store.move_leader(&from, &to, timeout).filter(|_| from != to) else { return };
        match moving.await {
            Ok(true) => tracing::info!(standby, "moved the store's leader away from a slow machine"),
            Ok(false) => {}
            // As a rule that machine is gone, and the store elects another leader by itself.
            Err(error) => tracing::debug!(standby, %error, "cannot move the store's leader"),
        }
    });
}

/// As a URL has it.
fn host_of(address: &str) -> Option<String> {
    let address: Address = address.parse().ok()?;
    let host = address.host()?;
    Some(if host.contains(':') { format!("[{host}]") } else { host.to_owned() })
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    /// Takes the milliseconds after which the calls to `a` and `b` succeed or fail.
    async fn findings(round: &Round, a: Result<u64, u64>, b: Result<u64, u64>) -> Vec<String> {
        let began = Instant::now();

        let watched = [("a", a), ("b", b)].map(|(standby, result)| async move {
            let (Ok(millis) | Err(millis)) = result;
            let call = async {
                sleep(Duration::from_millis(millis)).await;
                result
            };

            let mut finding = None;
            let on_late =
                |quickest: &str| finding = Some(format!("{standby} to {quickest} at {:?}", began.elapsed()));
            assert_eq!(round.watch(standby, call, on_late).await, result);
            finding
        });
        join_all(watched).await.into_iter().flatten().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_is_late_only_behind_one_that_has_responded() {
        assert_eq!(findings(&Round::default(), Ok(900), Ok(5)).await, ["a to b at 105ms"]);
        assert_eq!(findings(&Round::default(), Ok(5), Err(1000)).await, ["b to a at 105ms"]);

        assert!(findings(&Round::default(), Ok(800), Ok(850)).await.is_empty());
        assert!(findings(&Round::default(), Err(5), Ok(900)).await.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_that_stays_late_is_found_again_only_after_a_pause() {
        let mut round = Round::default();
        let mut found_in = Vec::new();

        for second in 0..40 {
            if !findings(&round, Ok(1000), Ok(5)).await.is_empty() {
                found_in.push(second);
            }
            round = round.next();
        }
        assert_eq!(found_in, [0, 31]);
    }
}
