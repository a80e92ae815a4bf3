//! Registration in ZooKeeper: ephemeral nodes, identified by a guid in their name.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use supervise::Boottime;
use zookeeper_client::{Client, CreateMode, SessionId, Stat, StateWatcher, WatchedEvent};

use super::node::{NodeName, escaped, random_guid, stem};
use super::read::children;
use super::session::Sessions;
use crate::backend::{BackendFuture, Listed, Presence, Renewal, StoredRecord};
use crate::error::Error;
use crate::record;
use crate::service::Service;

/// The default maximum session timeout: 20 ticks of 2 s.
const USUAL_LONGEST: Duration = Duration::from_secs(40);
/// Interval between attempts to remove a record that was dropped.
const PAUSE: Duration = Duration::from_secs(1);

/// How a renewal verifies the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RenewalProof {
    /// The record exists on a server that has caught up with the leader.
    Synced,
    /// The record exists on a quorum: a check-only transaction on it was committed. This costs a write, but
    /// election leaders need it: a server that is partitioned together with its client would keep confirming
    /// the record.
    Committed,
}

/// A record that exists or is to be created.
pub(super) struct Record {
    own: OwnNodes,
    service: Service,
    proof: RenewalProof,
    /// Whether the store may have nodes of ours, from an unanswered request or an earlier session.
    perhaps: bool,
    held: Option<HeldNode>,
}

/// Finds the nodes of one record.
#[derive(Clone)]
struct OwnNodes {
    sessions: Arc<Sessions>,
    parent: String,
    guid: String,
}

type DeletedEvent = Pin<Box<dyn Future<Output = WatchedEvent> + Send + Sync>>;

struct HeldNode {
    path: String,
    created: u64,
    owner: SessionId,
    until: Boottime,
    /// The connection attempt that `gone` and `link` belong to.
    nth: u64,
    /// Resolves when the node is deleted or written to.
    gone: Option<DeletedEvent>,
    link: StateWatcher,
}

impl Record {
    pub(super) fn new(
        sessions: &Arc<Sessions>,
        parent: &str,
        service: &Service,
        proof: RenewalProof,
    ) -> Self {
        let own = OwnNodes { sessions: Arc::clone(sessions), parent: parent.to_owned(), guid: random_guid() };
        Self { own, service: service.clone(), proof, perhaps: false, held: None }
    }

    fn value(&self) -> Vec<u8> {
        match self.proof {
            RenewalProof::Synced => record::encode(&self.service),
            RenewalProof::Committed => record::encode_candidate(&self.service),
        }
    }

    async fn put(&mut self) -> Result<StoredRecord, Error> {
        let attached = self.own.sessions.attached().await?;
        let mut before = if self.perhaps { self.own.nodes(&attached.client).await? } else { Vec::new() };
        let found = self.own.take_ours(&attached.client, &mut before).await?;
        let sent = Boottime::now();
        let (path, stat) = match found {
            Some((path, stat)) => {
                self.write(&attached.client, &path).await?;
                (path, stat)
            }
            None => {
                self.perhaps = true;
                self.create(&attached.client).await?
            }
        };
        // The watch is set after the node is created, so its response confirms that the node exists.
        let watching = attached.client.check_and_watch_stat(&path);
        let answer = self.own.sessions.ask(watching).await?;
        let Some((Some(_), gone)) = answer else {
            return Err(self
                .own
                .sessions
                .disconnected(format!("{path} was deleted right after it was created")));
        };
        let (created, owner) = (stat.czxid.unsigned_abs(), attached.client.session_id());
        let until = attached.until(sent);
        self.held = Some(HeldNode {
            path,
            created,
            owner,
            until,
            nth: attached.nth,
            gone: Some(Box::pin(gone.changed())),
            link: attached.client.state_watcher(),
        });
        // Delete the nodes of our earlier sessions only now, so the instance is never missing from the list.
        if let Err(error) = self.own.delete(&attached.client, &before).await {
            tracing::debug!(%error, "cannot delete an earlier session's record, leaving it to expire");
        }
        Ok(StoredRecord { created, until })
    }

    async fn create(&self, client: &Client) -> Result<(String, Stat), Error> {
        let stem = format!("{}/{}", self.own.parent, stem(&self.own.guid, &escaped(&self.service.id)));
        let value = self.value();
        let sessions = &self.own.sessions;
        let record = CreateMode::EphemeralSequential.with_acls(sessions.acls());
        let parent = CreateMode::Persistent.with_acls(sessions.acls());
        let made = match sessions.ask(client.create(&stem, &value, &record)).await? {
            Some(made) => Some(made),
            None => {
                sessions.ask(client.mkdir(&self.own.parent, &parent)).await?;
                sessions.ask(client.create(&stem, &value, &record)).await?
            }
        };
        let (stat, sequence) =
            made.ok_or_else(|| sessions.disconnected(format!("{} keeps being deleted", self.own.parent)))?;
        Ok((format!("{stem}{sequence}"), stat))
    }

    /// Writes the current values to one of our nodes. The version check stops a delayed request from
    /// overwriting a later one.
    async fn write(&self, client: &Client, path: &str) -> Result<(), Error> {
        let (sessions, value) = (&self.own.sessions, self.value());
        let found = sessions.ask(client.get_data(path)).await?;
        let (data, stat) = found.ok_or_else(|| sessions.disconnected(format!("{path} is gone")))?;
        if data != value {
            let written = sessions.ask(client.set_data(path, &value, Some(stat.version))).await?;
            written.ok_or_else(|| sessions.disconnected(format!("{path} is gone")))?;
        }
        Ok(())
    }

    async fn check(&mut self) -> Result<Renewal, Error> {
        let Some(held) = &mut self.held else {
            return Ok(Renewal::Lost("not registered yet".to_owned()));
        };
        let sessions = &self.own.sessions;
        let attached = sessions.attached().await?;
        if attached.client.session_id() != held.owner {
            return Ok(Renewal::Lost(format!("the session {} ended", held.owner)));
        }
        // Do this before the check, so any later change of connection state raises an alarm.
        held.link = attached.client.state_watcher();
        let sent = Boottime::now();
        let stands = match self.proof {
            RenewalProof::Committed => sessions.ask(committed(&attached.client, &held.path)).await?.is_some(),
            RenewalProof::Synced => sessions.ask(attached.client.sync(&held.path)).await?.is_some(),
        };
        if !stands {
            return Ok(Renewal::Lost(format!("{} is gone", held.path)));
        }
        let rearm = held.gone.is_none() || held.nth != attached.nth;
        let stat = if rearm {
            let answer = sessions.ask(attached.client.check_and_watch_stat(&held.path)).await?;
            answer.and_then(|(stat, gone)| {
                held.gone = Some(Box::pin(gone.changed()));
                held.nth = attached.nth;
                stat
            })
        } else {
            sessions.ask(attached.client.check_stat(&held.path)).await?.flatten()
        };
        let ours =
            |stat: &Stat| stat.ephemeral_owner == held.owner.0 && stat.czxid.unsigned_abs() == held.created;
        if !stat.as_ref().is_some_and(ours) {
            return Ok(Renewal::Lost(format!("{} is gone", held.path)));
        }
        held.until = held.until.max(attached.until(sent));
        Ok(Renewal::Kept(held.until))
    }
}

/// A transaction that only checks that the node exists.
async fn committed(client: &Client, path: &str) -> Result<(), zookeeper_client::Error> {
    const ANY_VERSION: i32 = -1;
    let mut writer = client.new_multi_writer();
    writer.add_check_version(path, ANY_VERSION)?;
    writer.commit().await?;
    Ok(())
}

impl OwnNodes {
    /// The paths of all our nodes, from any session.
    async fn nodes(&self, client: &Client) -> Result<Vec<String>, Error> {
        let nodes = children(&self.sessions, client, &self.parent).await?;
        let ours =
            nodes.iter().filter(|node| NodeName::parse(node).is_some_and(|node| node.guid == self.guid));
        Ok(ours.map(|node| format!("{}/{node}", self.parent)).collect())
    }

    /// Removes from `nodes` and returns the one owned by this session, which an unanswered request created.
    async fn take_ours(
        &self,
        client: &Client,
        nodes: &mut Vec<String>,
    ) -> Result<Option<(String, Stat)>, Error> {
        for (at, path) in nodes.iter().enumerate() {
            if let Some(stat) = self.sessions.ask(client.check_stat(path)).await?.flatten()
                && stat.ephemeral_owner == client.session_id().0
            {
                return Ok(Some((nodes.remove(at), stat)));
            }
        }
        Ok(None)
    }

    /// Deletes nodes of ours, identified by the guid in their names.
    async fn delete(&self, client: &Client, nodes: &[String]) -> Result<(), Error> {
        for path in nodes {
            self.sessions.ask(client.delete(path, None)).await?;
        }
        Ok(())
    }

    async fn remove(&self, client: &Client) -> Result<(), Error> {
        self.delete(client, &self.nodes(client).await?).await
    }
}

impl Presence for Record {
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
        self.held = None;
        Box::pin(self.put())
    }

    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>> {
        Box::pin(self.check())
    }

    fn renew_every(&self) -> Duration {
        let (requested, given) = self.own.sessions.times();
        given.unwrap_or(requested.min(USUAL_LONGEST)) / 5
    }

    fn alarm(&mut self) -> BackendFuture<'_, ()> {
        Box::pin(async move {
            let Some(HeldNode { gone, link, .. }) = &mut self.held else {
                return std::future::pending().await;
            };
            let deleted = async {
                match gone.as_mut() {
                    Some(event) => drop(event.await),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = deleted => *gone = None,
                _ = link.changed() => {}
            }
        })
    }

    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.perhaps {
                let attached = self.own.sessions.attached().await?;
                self.own.remove(&attached.client).await?;
            }
            (self.held, self.perhaps) = (None, false);
            Ok(())
        })
    }
}

impl Listed for Record {
    fn set(&mut self, service: &Service) {
        self.service = service.clone();
    }

    fn update(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let sessions = &self.own.sessions;
            let held = self.held.as_ref().ok_or_else(|| sessions.disconnected("not registered yet"))?;
            // No other process can have this path: it contains our guid and a unique sequence number.
            self.write(&sessions.attached().await?.client, &held.path).await
        })
    }
}

impl Drop for Record {
    /// The session stays open for other records. This record is removed no earlier than if the process had
    /// died, because work that relies on it may continue until then.
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        if self.perhaps {
            let until = self.held.as_ref().map_or(Boottime::BOOT, |held| held.until);
            runtime.spawn(end(self.own.clone(), until));
        }
    }
}

/// Waits for `until`, then removes the record, retrying until it succeeds.
async fn end(own: OwnNodes, until: Boottime) {
    until.reached().await;
    while let Err(error) = async { own.remove(&own.sessions.attached().await?.client).await }.await {
        tracing::debug!(%error, "cannot remove the record of a dropped registration yet, retrying");
        tokio::time::sleep(PAUSE).await;
    }
}
