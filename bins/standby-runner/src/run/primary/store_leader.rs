//! Keeps a slow machine from leading the store.
//!
//! Every write of the store passes its leader. With that on a slow machine, the primary could neither renew its lease
//! nor record that it has dropped that machine.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use daemon::settings::Address;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::run::state::node::Node;

/// A standby may respond this much later than another.
const TOLERANCE: Duration = Duration::from_millis(100);

/// Calls that go to all standbys at once.
///
/// A standby is late only in comparison with another. If all are slow, the fault may be the primary's, which must not
/// get the store's leader then.
#[derive(Default)]
pub(super) struct Round {
    has_response: watch::Sender<bool>,
}

impl Round {
    /// Runs one of the calls to its end, and runs `on_late` as soon as it has fallen behind.
    pub(super) async fn watch<T, E>(
        &self,
        call: impl Future<Output = Result<T, E>>,
        on_late: impl FnOnce(),
    ) -> Result<T, E> {
        let mut call = pin!(call);
        let result = tokio::select! {
            biased;
            result = &mut call => result,
            () = self.until_late() => {
                on_late();
                call.await
            }
        };

        if result.is_ok() {
            self.has_response.send_replace(true);
        }
        result
    }

    async fn until_late(&self) {
        let _ = self.has_response.subscribe().wait_for(|has_response| *has_response).await;
        sleep(TOLERANCE).await;
    }
}

/// Does nothing unless the store has a member on that standby's host, and this one leads.
pub(super) async fn move_away_from(node: Arc<Node>, standby: String) {
    let (Some(from), Some(to)) = (host_of(&standby), host_of(&node.run.address)) else { return };
    let moving = node.config.lock.move_leader(&from, &to, node.run.timing.expiry);
    let Some(moving) = moving.filter(|_| from != to) else { return };

    match moving.await {
        Ok(true) => tracing::info!(standby, "moved the store's leader away from a slow machine"),
        Ok(false) => {}
        // As a rule that machine is gone, and the store elects another leader by itself.
        Err(error) => tracing::debug!(standby, %error, "cannot move the store's leader"),
    }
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
    use tokio::time::Instant;

    use super::*;

    /// Takes the milliseconds after which each call succeeds or fails. Returns when each was found late.
    async fn late_after(calls: [Result<u64, u64>; 2]) -> Vec<Option<u128>> {
        let round = &Round::default();
        let began = Instant::now();

        let watched = calls.map(|result| async move {
            let (Ok(millis) | Err(millis)) = result;
            let call = async {
                sleep(Duration::from_millis(millis)).await;
                result
            };

            let mut late_after = None;
            assert_eq!(round.watch(call, || late_after = Some(began.elapsed().as_millis())).await, result);
            late_after
        });
        join_all(watched).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_is_late_only_behind_one_that_has_responded() {
        assert_eq!(late_after([Ok(900), Ok(5)]).await, [Some(105), None]);
        assert_eq!(late_after([Ok(5), Err(1000)]).await, [None, Some(105)]);

        assert_eq!(late_after([Ok(800), Ok(850)]).await, [None, None]);
        assert_eq!(late_after([Err(5), Ok(900)]).await, [None, None]);
    }
}
