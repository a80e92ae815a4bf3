//! Lets a standby's syncs overlap as they did on the primary.
//!
//! A service orders its writes by waiting for a sync. So a change has to wait for the syncs that had returned when it
//! was made, and for no others. No disk then gets a change earlier than the service has allowed.

use std::fs::File;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::{io, thread};

use crate::apply::Applier;
use crate::path::RelativePath;
use crate::tree::Inode;

/// More than the mount of a primary runs at once.
const MOST_AT_ONCE: usize = 16;

/// Syncs a file. The flag asks for its data only.
type SyncCall = Arc<dyn Fn(&File, bool) -> io::Result<()> + Send + Sync>;

/// The syncs that a standby has begun. After an error, earlier changes may be lost.
pub struct Syncs {
    call: SyncCall,
    /// With the number of each one's change, oldest first.
    running: Vec<(u64, Worker)>,
    idle: Vec<Worker>,
}

impl Default for Syncs {
    fn default() -> Self {
        Self::calling(|file, data_only| if data_only { file.sync_data() } else { file.sync_all() })
    }
}

impl Syncs {
    /// With another way to sync a file, such as that of a simulated disk.
    pub fn calling(call: impl Fn(&File, bool) -> io::Result<()> + Send + Sync + 'static) -> Self {
        Self { call: Arc::new(call), running: Vec::new(), idle: Vec::new() }
    }

    /// Begins the sync that is the change with this number.
    pub fn begin(
        &mut self,
        number: u64,
        path: &RelativePath,
        data_only: bool,
        applier: &mut Applier,
    ) -> io::Result<()> {
        if self.running.len() >= MOST_AT_ONCE {
            self.finish_all_but(&[])?;
        }

        let inode = applier.inode(path).map_err(|error| path.blame(error))?;
        let worker = self.idle.pop().map_or_else(|| Worker::start(self.call.clone()), Ok)?;
        worker.jobs.send(Job { path: path.clone(), inode, data_only }).map_err(|_| vanished())?;
        self.running.push((number, worker));
        Ok(())
    }

    /// Whether [`Self::finish_all_but`] would have to wait.
    pub fn are_running_besides(&mut self, overlapping: &[u64]) -> io::Result<bool> {
        for (number, worker) in std::mem::take(&mut self.running) {
            match worker.results.try_recv() {
                Ok(result) => result.map(|()| self.idle.push(worker))?,
                Err(TryRecvError::Empty) => self.running.push((number, worker)),
                Err(TryRecvError::Disconnected) => return Err(vanished()),
            }
        }
        Ok(self.running.iter().any(|(number, _)| !overlapping.contains(number)))
    }

    /// Call it before each change, with the syncs that [came with it](crate::Change::decode_with_syncs).
    pub fn finish_all_but(&mut self, overlapping: &[u64]) -> io::Result<()> {
        for (_, worker) in self.running.extract_if(.., |(number, _)| !overlapping.contains(number)) {
            worker.results.recv().map_err(|_| vanished())??;
            self.idle.push(worker);
        }
        Ok(())
    }
}

struct Job {
    path: RelativePath,
    inode: Arc<Inode>,
    data_only: bool,
}

/// A thread, which ends when this is dropped.
struct Worker {
    jobs: SyncSender<Job>,
    results: Receiver<io::Result<()>>,
}

impl Worker {
    fn start(call: SyncCall) -> io::Result<Self> {
        let (jobs, inbox) = sync_channel::<Job>(1);
        let (outbox, results) = sync_channel(1);

        thread::Builder::new().name("sync".to_owned()).spawn(move || {
            for Job { path, inode, data_only } in inbox {
                let result = inode.file().and_then(|file| call(file, data_only));
                let _ = outbox.send(result.map_err(|error| path.blame(error)));
            }
        })?;
        Ok(Self { jobs, results })
    }
}

fn vanished() -> io::Error {
    io::Error::other("the thread of a sync has ended")
}
