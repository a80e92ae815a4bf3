//! Worker threads, which serve clients and deliver to nodes. Each has its own runtime and connection pool.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio::sync::{Notify, mpsc};

use crate::config::ReloadableConfig;
use crate::request_stats::ThreadStats;
use crate::state::Shared;
use crate::upstream::pool::Pool;
use crate::upstream::table::NodeTable;
use crate::upstream::{descriptors, keep_alive};

/// A worker considers so many reads in a second as probes.
const SAMPLED_READS: u32 = 16;

/// The state of one worker thread.
pub struct Worker {
    /// The state that all threads share.
    pub shared: Arc<Shared>,
    /// Connections to nodes.
    pub pool: Pool,
    /// The counts of the requests that this thread has served.
    pub stats: Arc<ThreadStats>,
    config: Latest<ReloadableConfig>,
    table: Latest<NodeTable>,
    sampled: Cell<(Instant, u32)>,
    /// Ends the thread.
    end: Notify,
}

impl Worker {
    fn new(shared: Arc<Shared>) -> Self {
        let (config, table) = (Latest::new(&shared.config), Latest::new(&shared.table));
        Self {
            stats: shared.metrics.requests.add_thread(),
            shared,
            pool: Pool::default(),
            config,
            table,
            sampled: Cell::new((Instant::now(), 0)),
            end: Notify::new(),
        }
    }

    /// Whether one more read may be considered as a probe now.
    pub fn may_sample_read(&self) -> bool {
        let current = Some(self.sampled.get()).filter(|(since, _)| since.elapsed() < Duration::from_secs(1));
        let (since, count) = current.unwrap_or_else(|| (Instant::now(), 0));
        self.sampled.set((since, count + 1));
        count < SAMPLED_READS
    }

    /// A snapshot of the configuration that a request can hold across awaits.
    pub fn config(&self) -> Rc<Arc<ReloadableConfig>> {
        self.config.get(&self.shared.config)
    }

    /// A snapshot of the node table that a request can hold across awaits.
    pub fn table(&self) -> Rc<Arc<NodeTable>> {
        self.table.get(&self.shared.table)
    }
}

/// A per-thread cache of a shared value. Cloning it touches no memory shared with other threads, whereas an
/// `ArcSwap` guard does once a thread holds eight of them.
#[expect(
    clippy::redundant_allocation,
    reason = "all threads count in the inner one, and this thread alone in the outer one"
)]
struct Latest<T>(RefCell<Rc<Arc<T>>>);

impl<T> Latest<T> {
    fn new(source: &ArcSwap<T>) -> Self {
        Self(RefCell::new(Rc::new(source.load_full())))
    }

    #[expect(clippy::redundant_allocation, reason = "as above")]
    fn get(&self, source: &ArcSwap<T>) -> Rc<Arc<T>> {
        let (latest, mut known) = (source.load(), self.0.borrow_mut());
        if !Arc::ptr_eq(&latest, &known) {
            *known = Rc::new(Arc::clone(&latest));
        }
        known.clone()
    }
}

type Job = Box<dyn FnOnce(Rc<Worker>) + Send>;

/// The worker threads.
pub struct Workers {
    jobs: Vec<mpsc::UnboundedSender<Job>>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

/// Starts tasks on the threads; cheap to clone.
#[derive(Clone)]
pub struct Spawner(Vec<mpsc::UnboundedSender<Job>>);

impl Spawner {
    /// Runs `job` on thread `number` (modulo their count); it may `spawn_local` there.
    pub fn run_on(&self, number: usize, job: impl FnOnce(Rc<Worker>) + Send + 'static) {
        if let Some(sender) = self.0.get(number % self.0.len().max(1))
            && sender.send(Box::new(job)).is_err()
        {
            tracing::error!("a worker thread is gone");
        }
    }

    /// The number of threads.
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

impl Workers {
    /// Prepares the channels to `count` threads. Jobs wait there until the threads have started.
    pub fn prepare(count: usize) -> (Spawner, Vec<mpsc::UnboundedReceiver<Job>>) {
        let (senders, receivers) = (0..count).map(|_| mpsc::unbounded_channel()).unzip();
        (Spawner(senders), receivers)
    }

    /// Starts the threads. They run until [`join`](Self::join) is called.
    ///
    /// # Errors
    /// If the system refuses a thread or an event queue.
    pub fn start(
        spawner: &Spawner,
        receivers: Vec<mpsc::UnboundedReceiver<Job>>,
        shared: &Arc<Shared>,
    ) -> std::io::Result<Self> {
        let mut threads = Vec::new();
        for (number, jobs) in receivers.into_iter().enumerate() {
            let runtime = threads::local_runtime()?;
            let shared = shared.clone();
            let run = move || runtime.block_on(tokio::task::LocalSet::new().run_until(serve(shared, jobs)));
            threads.push(threads::spawn(format!("worker-{number}"), run)?);
        }
        Ok(Self { jobs: spawner.0.clone(), threads })
    }

    /// Ends the threads at once, and drops the tasks that they still run.
    pub fn join(self) {
        for sender in &self.jobs {
            // A job that ends the loop, which closes the receiver.
            let _ = sender.send(Box::new(|worker| worker.end.notify_one()));
        }
        for thread in self.threads {
            let _ = thread.join();
        }
    }
}

async fn serve(shared: Arc<Shared>, mut jobs: mpsc::UnboundedReceiver<Job>) {
    let worker = Rc::new(Worker::new(shared));
    let mut ended = std::pin::pin!(worker.end.notified());
    let mut sweep = tokio::time::interval(Duration::from_secs(15));
    let mut suspensions = keep_alive::suspensions();
    let mut shortages = descriptors::shortages();
    loop {
        tokio::select! {
            () = &mut ended => return,
            job = jobs.recv() => match job {
                Some(job) => job(worker.clone()),
                None => return,
            },
            _ = sweep.tick() => worker.pool.sweep(),
            Ok(()) = suspensions.changed() => worker.pool.sweep(),
            Ok(()) = shortages.changed() => worker.pool.close_idle(),
        }
    }
}
