//! Minimal loops that hold records, run candidates, and collect a source's values.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use reception::backend::{Backend, Candidacy, Presence, Renewal, Source, Standing, Turn};
use reception::{Name, Service, Snapshot};
use testkit::eventually;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::stores::LIMIT;

/// Delay before a retry.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) fn name(name: &str) -> Name {
    Name::new(name).unwrap()
}

pub(crate) fn service(name: &str, id: &str) -> Service {
    Service::new(name, "127.0.0.1", 1000).unwrap().with_id(id).unwrap()
}

/// The ids of a list, in its order.
pub(crate) fn ids(snapshot: &Snapshot) -> Vec<&str> {
    snapshot.instances.iter().map(|instance| instance.service.id.as_str()).collect()
}

#[derive(Clone, Copy, Debug)]
enum End {
    Leave,
    Die,
}

/// A record held by a background task until it leaves or dies.
pub(crate) struct HeldRecord {
    pub(crate) service: Service,
    end: mpsc::Sender<End>,
    task: JoinHandle<()>,
    created: watch::Receiver<u64>,
}

impl HeldRecord {
    /// Returns once the record exists.
    pub(crate) async fn register(backend: &Arc<dyn Backend>, service: &Service) -> Self {
        let (end, orders) = mpsc::channel(1);
        let (sender, created) = watch::channel(0);
        let task = tokio::spawn(hold(backend.register(service), orders, sender));
        let held = Self { service: service.clone(), end, task, created };
        held.created_after(0).await;
        held
    }

    /// The current record's creation number.
    pub(crate) fn created(&self) -> u64 {
        *self.created.borrow()
    }

    /// Waits for a record newer than this one.
    pub(crate) async fn created_after(&self, before: u64) -> u64 {
        let mut created = self.created.clone();
        let newer = tokio::time::timeout(testkit::scaled(LIMIT), created.wait_for(|now| *now > before)).await;
        *newer.unwrap_or_else(|_| panic!("{} has no record", self.service.id)).expect("it is held")
    }

    pub(crate) async fn leave(self) {
        self.end(End::Leave).await;
    }

    /// Stops without deregistering, like a crashed process.
    pub(crate) async fn die(self) {
        self.end(End::Die).await;
    }

    async fn end(self, how: End) {
        self.end.send(how).await.unwrap();
        self.task.await.unwrap();
    }
}

async fn hold(mut record: Box<dyn Presence>, mut orders: mpsc::Receiver<End>, sender: watch::Sender<u64>) {
    loop {
        match record.enter().await {
            Ok(stored) => drop(sender.send(stored.created)),
            Err(error) => {
                assert!(!error.is_permanent(), "{error}");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        }
        loop {
            let due = record.renew_every();
            let alarm = tokio::select! {
                how = orders.recv() => return end(&mut *record, how).await,
                () = tokio::time::sleep(due) => false,
                () = record.alarm() => true,
            };
            match record.renew().await {
                Ok(Renewal::Kept(_)) => {}
                Ok(Renewal::Lost(_)) => break,
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
            if alarm {
                // Frequent alarms must not lead to requests without a pause.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
}

async fn end(record: &mut dyn Presence, how: Option<End>) {
    if let Some(End::Leave) = how {
        // Leave twice: it must also succeed when the record is gone.
        for _ in 0..2 {
            let leaves = async {
                while record.leave().await.is_err() {
                    tokio::time::sleep(PAUSE).await;
                }
            };
            tokio::time::timeout(testkit::scaled(LIMIT), leaves).await.expect("it leaves");
        }
    }
}

/// A candidate that is driven by a task of its own until it leaves or dies.
pub(crate) struct Runner {
    pub(crate) service: Service,
    end: mpsc::Sender<End>,
    task: JoinHandle<()>,
    status: watch::Receiver<Option<Standing>>,
}

impl Runner {
    /// Returns when it is in the queue.
    pub(crate) async fn start(backend: &Arc<dyn Backend>, service: &Service) -> Self {
        let (end, orders) = mpsc::channel(1);
        let (sender, status) = watch::channel(None);
        let task = tokio::spawn(run(backend.candidate(service), orders, sender));
        let runner = Self { service: service.clone(), end, task, status };
        let mut status = runner.status.clone();
        let known = status.wait_for(Option::is_some);
        drop(tokio::time::timeout(testkit::scaled(LIMIT), known).await.expect("it is in the queue").unwrap());
        runner
    }

    /// The token of its term, if it leads.
    pub(crate) fn leads(&self) -> Option<u64> {
        match *self.status.borrow() {
            Some(Standing::Leads(token)) => Some(token),
            _ => None,
        }
    }

    /// Waits until it leads.
    pub(crate) async fn led(&self, limit: Duration) -> u64 {
        eventually(format!("{} to lead", self.service.id), limit, async || self.leads()).await
    }

    pub(crate) async fn leave(self) {
        self.end(End::Leave).await;
    }

    /// Stops without deregistering, like a crashed process.
    pub(crate) async fn die(self) {
        self.end(End::Die).await;
    }

    async fn end(self, how: End) {
        self.end.send(how).await.unwrap();
        self.task.await.unwrap();
    }
}

async fn run(
    mut candidate: Box<dyn Candidacy>,
    mut orders: mpsc::Receiver<End>,
    sender: watch::Sender<Option<Standing>>,
) {
    'entries: loop {
        if let Err(error) = candidate.enter().await {
            assert!(!error.is_permanent(), "{error}");
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        let mut due = tokio::time::Instant::now() + candidate.renew_every();
        loop {
            match candidate.standing().await {
                Ok(status) => drop(sender.send(Some(status))),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
            let renews = tokio::select! {
                how = orders.recv() => return end(&mut *candidate, how).await,
                () = tokio::time::sleep_until(due) => true,
                change = candidate.turned() => match change {
                    Ok(Turn::Alarm) => true,
                    Ok(Turn::Moved) => false,
                    Err(_) => {
                        tokio::time::sleep(PAUSE).await;
                        false
                    }
                },
            };
            if !renews {
                continue;
            }
            match candidate.renew().await {
                Ok(Renewal::Kept(_)) => due = tokio::time::Instant::now() + candidate.renew_every(),
                Ok(Renewal::Lost(_)) => {
                    let _ = sender.send(Some(Standing::Waits));
                    continue 'entries;
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}

/// Collects a source's values in a background task. Errors are recorded and retried.
pub(crate) struct Observed<T> {
    all: Arc<Mutex<Vec<T>>>,
    errors: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl<T: Clone + Send + std::fmt::Debug + 'static> Observed<T> {
    pub(crate) fn of(mut source: Box<dyn Source<T>>) -> Self {
        let (all, errors) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Mutex::new(Vec::new())));
        let (values, failures) = (all.clone(), errors.clone());
        let task = tokio::spawn(async move {
            loop {
                match source.next().await {
                    Ok(value) => values.lock().unwrap().push(value),
                    Err(error) => {
                        failures.lock().unwrap().push(error.to_string());
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            }
        });
        Self { all, errors, task }
    }

    pub(crate) fn all(&self) -> Vec<T> {
        self.all.lock().unwrap().clone()
    }

    pub(crate) fn errors(&self) -> Vec<String> {
        self.errors.lock().unwrap().clone()
    }

    /// Waits until the last value is as expected.
    pub(crate) async fn until(&self, what: &str, limit: Duration, is_expected: impl Fn(&T) -> bool) -> T {
        let start = tokio::time::Instant::now();
        let limit = testkit::scaled(limit);
        loop {
            let last = self.all.lock().unwrap().last().cloned();
            match last {
                Some(last) if is_expected(&last) => return last,
                last if start.elapsed() > limit => {
                    panic!(
                        "waited {limit:?} in vain for {what}; last observed: {last:?}; errors: {:?}",
                        self.errors()
                    )
                }
                _ => tokio::time::sleep(Duration::from_millis(2)).await,
            }
        }
    }
}

impl<T> Drop for Observed<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}
