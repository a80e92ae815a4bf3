//! Watches on lists and names, each with one persistent recursive ZooKeeper watch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use supervise::Boottime;
use tokio::sync::mpsc;
use zookeeper_client::{AddWatchMode, Client, EventType, MultiReadResult, PersistentWatcher};

use super::node::{NodeName, unescaped};
use super::read::{DuplicateIds, Records, entries};
use super::session::Sessions;
use crate::backend::{BackendFuture, Names, Source, indexed_list};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::service::Name;

/// Maximum number of unread events. An overflow ends the subscription and forces a full read.
const UNREAD: usize = 1024;

/// A stream of the paths of changed nodes. It ends whenever it may have missed an event: on a lost
/// connection, a lost session or an overflow.
///
/// The server drops persistent watches when a connection is lost, and sends no events for changes in the
/// meantime. So a subscription never outlives its connection: we open a new one and read everything again.
#[derive(Debug)]
struct Subscription(mpsc::Receiver<String>);

impl Subscription {
    async fn open(sessions: &Sessions, client: &Client, path: &str) -> Result<Self, Error> {
        let watching = client.watch(path, AddWatchMode::PersistentRecursive);
        let watcher = sessions.ask(watching).await?;
        let watcher = watcher.ok_or_else(|| sessions.disconnected(format!("{path} cannot be watched")))?;
        let (sender, received) = mpsc::channel(UNREAD);
        tokio::spawn(follow(watcher, sender));
        Ok(Self(received))
    }

    /// Waits for the next changed path; `None` once the subscription has ended. Cancel safe.
    async fn next(&mut self) -> Option<String> {
        self.0.recv().await
    }

    fn more(&mut self) -> Result<String, mpsc::error::TryRecvError> {
        self.0.try_recv()
    }
}

/// Drains events from the client promptly, because its own queue is unbounded.
async fn follow(mut watcher: PersistentWatcher, sender: mpsc::Sender<String>) {
    loop {
        let event = tokio::select! {
            event = watcher.changed() => event,
            () = sender.closed() => return,
        };
        if event.event_type == EventType::Session || sender.try_send(event.path).is_err() {
            return;
        }
    }
}

/// Tracks what changed under a path since the last read.
#[derive(Debug)]
struct Watch {
    sessions: Arc<Sessions>,
    path: String,
    subscription: Option<(Subscription, Client)>,
    /// Whether a change has not been read yet.
    unread: bool,
    /// When it was last read.
    read: Boottime,
    /// A lower bound on the time of the last contact with the server; set by a change, and when the subscription ends.
    last_contact: Option<Boottime>,
}

/// What needs to be read again.
enum Changed {
    /// Everything; discard what was known before.
    Whole,
    /// The values of these nodes, and the list of nodes.
    Nodes(Vec<String>),
}

impl Watch {
    fn new(sessions: &Arc<Sessions>, path: &str) -> Self {
        let (sessions, path) = (Arc::clone(sessions), path.to_owned());
        Self { sessions, path, subscription: None, unread: true, read: Boottime::now(), last_contact: None }
    }

    /// Waits for a change, unless one is still unread.
    async fn changed(&mut self) -> Result<Changed, Error> {
        let mut nodes = Vec::new();
        let mut over = false;
        if let Some((subscription, _)) = &mut self.subscription {
            if !self.unread {
                match subscription.next().await {
                    Some(path) => nodes.push(path),
                    None => over = true,
                }
                // If the read of this change fails, the list has been out of date since now.
                (self.unread, self.last_contact) = (true, Some(Boottime::now()));
            }
            while !over {
                match subscription.more() {
                    Ok(path) => nodes.push(path),
                    Err(mpsc::error::TryRecvError::Empty) => return Ok(Changed::Nodes(nodes)),
                    Err(mpsc::error::TryRecvError::Disconnected) => over = true,
                }
            }
        }
        if self.subscription.take().is_some() {
            let silent = Boottime::now().earlier(self.sessions.longest_silence());
            self.last_contact = Some(silent.max(self.read));
        }
        let client = self.sessions.attached().await?.client;
        self.subscription = Some((Subscription::open(&self.sessions, &client, &self.path).await?, client));
        Ok(Changed::Whole)
    }

    fn was_read(&mut self) {
        (self.unread, self.read, self.last_contact) = (false, Boottime::now(), None);
    }

    /// The client to read the changes with.
    fn client(&self) -> Result<&Client, Error> {
        let subscription = self.subscription.as_ref();
        subscription.map(|(_, client)| client).ok_or_else(|| self.sessions.disconnected("the watch ended"))
    }
}

/// Watches one name's list of instances.
#[derive(Debug)]
pub(super) struct ListWatch {
    watch: Watch,
    records: Records,
    duplicates: DuplicateIds,
}

impl ListWatch {
    pub(super) fn new(sessions: &Arc<Sessions>, name: &Name, path: &str, duplicates: DuplicateIds) -> Self {
        Self { watch: Watch::new(sessions, path), records: Records::new(name, path, duplicates), duplicates }
    }

    async fn read(&mut self) -> Result<Snapshot, Error> {
        let changed = match self.watch.changed().await? {
            Changed::Whole => {
                self.records.clear();
                Vec::new()
            }
            Changed::Nodes(paths) => paths,
        };
        self.records.read(&self.watch.sessions, self.watch.client()?, &changed).await?;
        self.watch.was_read();
        Ok(self.records.snapshot(self.duplicates))
    }
}

impl Source<Snapshot> for ListWatch {
    fn next(&mut self) -> BackendFuture<'_, Result<Snapshot, Error>> {
        Box::pin(async move {
            let read = self.read().await;
            if read.is_err() {
                (self.watch.subscription, self.watch.unread) = (None, true);
            }
            read
        })
    }

    fn confirmed_at(&self) -> Option<Boottime> {
        self.watch.last_contact
    }
}

/// The names under a root, and whether each has records.
#[derive(Debug)]
pub(super) struct NameIndex {
    root: String,
    /// For each child node, whether it contains a record.
    known: BTreeMap<String, bool>,
}

impl NameIndex {
    pub(super) fn new(root: &str) -> Self {
        Self { root: root.to_owned(), known: BTreeMap::new() }
    }

    /// The parent node of all names.
    pub(super) fn path(&self) -> &str {
        if self.root.is_empty() { "/" } else { &self.root }
    }

    /// Forgets the name that a changed path belongs to; all names, if it belongs to none.
    fn forget(&mut self, path: &str) {
        let below = path.strip_prefix(&self.root).and_then(|rest| rest.strip_prefix('/'));
        match below.and_then(|below| below.split('/').next()) {
            Some(name) => drop(self.known.remove(name)),
            None => self.known.clear(),
        }
    }

    /// Lists the names, and checks which of the new ones have records. Usually takes two requests.
    pub(super) async fn read(&mut self, sessions: &Sessions, client: &Client) -> Result<(), Error> {
        let names = entries(sessions, client, self.path()).await?;
        let names: BTreeSet<_> = names.into_iter().collect();
        self.known.retain(|name, _| names.contains(name));
        let new: Vec<_> = names.iter().filter(|name| !self.known.contains_key(*name)).collect();
        for some in new.chunks(AT_ONCE) {
            let mut reader = client.new_multi_reader();
            for name in some {
                let path = format!("{}/{name}", self.root);
                reader.add_get_children(&path).map_err(|error| sessions.to_error(&error))?;
            }
            let answers = sessions.ask(reader.commit()).await?.unwrap_or_default();
            for (name, answer) in some.iter().zip(answers) {
                if let MultiReadResult::Children { children } = answer {
                    let records =
                        children.iter().any(|node| NodeName::parse(node).is_some() || is_uuid(node));
                    self.known.insert((*name).clone(), records);
                }
            }
        }
        Ok(())
    }

    pub(super) fn names(&self) -> Names {
        let with_records = self.known.iter().filter(|(_, records)| **records);
        indexed_list::names(with_records.filter_map(|(name, _)| Name::new(&unescaped(name)).ok()))
    }
}

/// Whether the node name is a UUID, which is how Curator names its instances. Other nodes may be anything,
/// and their values are not read here.
fn is_uuid(node: &str) -> bool {
    let dashes = [8, 13, 18, 23];
    node.len() == 36
        && node
            .bytes()
            .enumerate()
            .all(|(at, byte)| if dashes.contains(&at) { byte == b'-' } else { byte.is_ascii_hexdigit() })
}

/// Names per request.
const AT_ONCE: usize = 50;

/// Watches the names that have records.
#[derive(Debug)]
pub(super) struct NamesWatch {
    watch: Watch,
    index: NameIndex,
}

impl NamesWatch {
    pub(super) fn new(sessions: &Arc<Sessions>, root: &str) -> Self {
        let index = NameIndex::new(root);
        Self { watch: Watch::new(sessions, index.path()), index }
    }

    async fn read(&mut self) -> Result<Names, Error> {
        match self.watch.changed().await? {
            Changed::Whole => self.index.known.clear(),
            Changed::Nodes(paths) => paths.iter().for_each(|path| self.index.forget(path)),
        }
        self.index.read(&self.watch.sessions, self.watch.client()?).await?;
        self.watch.was_read();
        Ok(self.index.names())
    }
}

impl Source<Names> for NamesWatch {
    fn next(&mut self) -> BackendFuture<'_, Result<Names, Error>> {
        Box::pin(async move {
            let read = self.read().await;
            if read.is_err() {
                (self.watch.subscription, self.watch.unread) = (None, true);
            }
            read
        })
    }

    fn confirmed_at(&self) -> Option<Boottime> {
        self.watch.last_contact
    }
}
