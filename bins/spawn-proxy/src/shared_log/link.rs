//! Keeps the connection to Redis: carries the pipes' messages, and looks at the log.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use update_log::{Contender, Observation, RedisConnection, RedisOptions, StoreError};

use super::follower::Follower;
use crate::leader_client::{Leader, LeaderClient};

/// Interval between looks that no read asks for. They also keep Redis from closing the connection as idle.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between looks while reads wait for a node, or requests for a leader.
const EAGER_INTERVAL: Duration = Duration::from_millis(2);
const LEADERLESS_INTERVAL: Duration = Duration::from_millis(20);
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// The least time between two warnings while Redis cannot be used.
const WARNING_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn connect(
    options: &Arc<RedisOptions>,
    peers: &LeaderClient,
) -> Result<RedisConnection, StoreError> {
    let pipes = peers.pipes.clone();
    RedisConnection::open(options.clone(), move |message| pipes.receive(message)).await
}

/// Never returns. `chances` gets the observations with which a term may begin, and `refusal` what rules out a start.
pub(super) async fn run(
    options: Arc<RedisOptions>,
    first: RedisConnection,
    follower: Arc<Follower>,
    chances: mpsc::Sender<Observation>,
    refusal: mpsc::Sender<StoreError>,
) {
    let (peers, mut connected) = (&follower.peers, Ok(first));
    let mut link =
        Link { options: &options, follower: &follower, contender: Contender::new(options.lease()), chances };
    let mut warned: Option<(String, Instant)> = None;
    loop {
        let error = match connected {
            Ok(connection) => {
                peers.pipes.reset(connection.address());
                peers.redis.store(Some(Arc::new(connection.clone())));
                tokio::select! {
                    error = link.look(&connection) => error,
                    error = carry(peers, &connection) => error,
                }
            }
            Err(error) => error,
        };
        let reason = error.to_string();
        // The first error is often just a broken connection, and the cause shows only at a later try.
        if matches!(*peers.leader.borrow(), Leader::At(_)) {
            warned = Some((reason.clone(), Instant::now()));
        } else if warned.as_ref().is_none_or(|(last, at)| *last != reason && at.elapsed() >= WARNING_INTERVAL)
        {
            tracing::warn!(reason, "cannot use the update log, retrying");
            warned = Some((reason.clone(), Instant::now()));
        }
        set_leader(peers, Err(reason));
        peers.pipes.reset(0);
        peers.redis.store(None);
        peers.end_look(None);
        follower.shared.signals.progressed();
        if !matches!(error, StoreError::Unavailable { .. }) {
            let _ = refusal.try_send(error);
        }
        sleep(RECONNECT_DELAY).await;
        connected = connect(&options, peers).await;
    }
}

async fn carry(peers: &LeaderClient, connection: &RedisConnection) -> StoreError {
    loop {
        let mut messages = peers.pipes.output().await;
        let own = messages.extract_if(.., |(to, _)| *to == connection.address());
        own.for_each(|(_, message)| peers.pipes.receive(message.into()));
        if !messages.is_empty()
            && let Err(error) = connection.send(&messages).await
        {
            return error;
        }
    }
}

struct Link<'a> {
    options: &'a RedisOptions,
    follower: &'a Follower,
    contender: Contender,
    chances: mpsc::Sender<Observation>,
}

impl Link<'_> {
    async fn look(&mut self, connection: &RedisConnection) -> StoreError {
        let peers = &self.follower.peers;
        loop {
            peers.begin_look();
            let asked = Instant::now();
            let observation = match connection.look(self.contender.observation()).await {
                Ok(observation) => observation,
                Err(error) => return error,
            };
            self.follower.follow(&observation.view);
            self.contender.see(observation.clone(), asked.into(), Instant::now().into());
            let (view, current_until) =
                (peers.view.load(), self.contender.current_until().map(Instant::from));
            peers.end_look(current_until);

            let is_led =
                view.term == observation.term && !observation.lease.is_zero() && observation.is_continuous;
            // A commit that was held up may renew the lease of a term that is over. Only its own proxy knows.
            let is_abandoned = observation.is_continuous
                && observation.term > 0
                && observation.term == peers.expired_term.load(SeqCst);
            let may_lead = is_abandoned || self.contender.may_lead(connection.address());
            let has_leader = is_led && peers.is_current() && view.leader != 0;
            set_leader(
                peers,
                if has_leader { Ok(view.leader) } else { Err("no proxy leads at present".to_owned()) },
            );
            // A leader that is only slow may still answer.
            peers.pipes.keep_calls_to(if is_led && !may_lead { view.leader } else { 0 });
            if may_lead {
                let _ = self.chances.try_send(observation);
            }
            drop(view);
            let interval = match self.follower.shared.signals.has_waiters() {
                true => EAGER_INTERVAL,
                false if has_leader => LOOK_INTERVAL.min(self.options.lease() / 8),
                false => LEADERLESS_INTERVAL,
            };
            let _ = timeout(interval, peers.look_wanted()).await;
        }
    }
}

fn set_leader(peers: &LeaderClient, found: Result<u64, String>) {
    peers.leader.send_if_modified(|leader| {
        let new = match (found, &*leader) {
            (Ok(address), _) => Leader::At(address),
            (Err(why), Leader::Missing { since, .. }) => Leader::Missing { since: *since, why },
            (Err(why), Leader::At(_)) => {
                tracing::warn!(
                    reason = why,
                    "writes wait for a leader, and so do reads unless reads.consistency is eventual"
                );
                Leader::Missing { since: Instant::now(), why }
            }
        };
        if let (Leader::Missing { .. }, Leader::At(_)) = (&*leader, &new) {
            tracing::info!("the update log has a leader");
        }
        std::mem::replace(leader, new.clone()) != new
    });
}
