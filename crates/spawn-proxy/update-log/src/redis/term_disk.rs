//! The leader's disk: a copy in a local directory for reading, whose changes all go to Redis too. A sync is a commit.
//!
//! In Redis, each file's content is a string under a key of its own, and the hash `files` maps names to those keys.
//! **A change enters the batch only after it has succeeded locally,** and Redis applies a batch in one script.
//! The local copy is never synced, since the next term downloads its own.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redis::aio::MultiplexedConnection;

use super::commits::Commits;
use super::options::{RedisOptions, StoreError};
use crate::LogFuture;
use crate::disk::{self, Disk, DiskFile, RealDisk};
use crate::engine::recover::FOLDERS;
use crate::engine::spool;

/// The size of a string in Redis, unless `proto-max-bulk-len` is lower.
const MAX_FILE: u64 = 512 << 20;
/// Bytes that are fetched at once, and that an upload may be ahead of Redis.
const PIECE: usize = 1 << 20;
/// What a message says was being done when a download fails.
const LOADING: &str = "loading the log";

pub(super) struct TermDisk {
    local: RealDisk,
    commits: Arc<Commits>,
    term: u64,
    largest_file: u64,
    /// The number of files that this term has created, which makes their keys unique.
    created: AtomicU64,
    /// The key of each file. Links share one.
    keys: Mutex<HashMap<String, Arc<Key>>>,
}

/// The key in Redis that has a file's content.
struct Key {
    name: String,
    /// Its number of files. At 0 it is deleted, and an open file must not bring it back.
    links: AtomicU64,
}

impl Key {
    fn new(name: String) -> Arc<Self> {
        Arc::new(Self { name, links: 0.into() })
    }

    /// Only reliable under the lock of the batch, under which the links change.
    fn is_linked(&self) -> bool {
        self.links.load(Relaxed) > 0
    }
}

impl TermDisk {
    /// Copies the log's files from Redis to the empty directory `dir`.
    pub(super) async fn download(
        options: &RedisOptions,
        connection: &mut MultiplexedConnection,
        dir: PathBuf,
        commits: Arc<Commits>,
        term: u64,
    ) -> Result<Self, StoreError> {
        let local = RealDisk::new(&dir);
        let unusable = |source| StoreError::Directory { path: dir.clone(), source };
        [""].into_iter().chain(FOLDERS).try_for_each(|folder| local.make_folder(folder)).map_err(unusable)?;

        let listed = redis::cmd("HGETALL").arg(options.key("files")).query_async(connection).await;
        let files: Vec<(String, String)> = listed.map_err(|error| options.failed(LOADING, &error))?;

        let mut keys = HashMap::new();
        let mut by_key_name = HashMap::new();
        for (name, key_name) in files {
            check_file_name(options, &name)?;
            let file = local.create(&name).map_err(unusable)?;
            download_file(options, connection, &key_name, &*file, unusable).await?;

            let key = by_key_name.entry(key_name.clone()).or_insert_with(|| Key::new(key_name));
            key.links.fetch_add(1, Relaxed);
            keys.insert(name, key.clone());
        }

        let largest_file = largest_string(connection).await;
        Ok(Self { local, commits, term, largest_file, created: 0.into(), keys: Mutex::new(keys) })
    }

    fn keys(&self) -> MutexGuard<'_, HashMap<String, Arc<Key>>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn key(&self, name: &str) -> io::Result<Arc<Key>> {
        self.keys().get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Gives names other keys or none, within one batch. A key goes with its last name.
    fn assign(&self, changes: &[(&str, Option<&Arc<Key>>)]) {
        let mut keys = self.keys();
        let mut next = self.commits.lock();

        for (name, key) in changes {
            let replaced = match key {
                Some(key) => {
                    key.links.fetch_add(1, Relaxed);
                    next.batch.push("HSET", "files", &[name.as_bytes(), key.name.as_bytes()]);
                    keys.insert((*name).to_owned(), Arc::clone(key))
                }
                None => {
                    next.batch.push("HDEL", "files", &[name.as_bytes()]);
                    keys.remove(*name)
                }
            };

            if let Some(replaced) = replaced {
                let was_last_link = replaced.links.fetch_sub(1, Relaxed) == 1;
                if was_last_link {
                    next.batch.push("UNLINK", &replaced.name, &[]);
                }
            }
        }
    }

    fn file(&self, name: &str, local: Arc<dyn DiskFile>, key: Arc<Key>) -> Arc<dyn DiskFile> {
        Arc::new(TermFile {
            local,
            key,
            commits: self.commits.clone(),
            largest: self.largest_file,
            is_upload: name.starts_with(spool::FOLDER),
        })
    }
}

/// Copies the content of a key to a local file. `unusable` makes the error if that cannot be written.
async fn download_file(
    options: &RedisOptions,
    connection: &mut MultiplexedConnection,
    key: &str,
    file: &dyn DiskFile,
    unusable: impl Fn(io::Error) -> StoreError,
) -> Result<(), StoreError> {
    let mut offset = 0;
    loop {
        let mut range = redis::cmd("GETRANGE");
        range.arg(options.key(key)).arg(offset).arg(offset + PIECE - 1);
        let piece: Vec<u8> =
            range.query_async(connection).await.map_err(|error| options.failed(LOADING, &error))?;

        disk::write_all(file, &piece, offset as u64).map_err(&unusable)?;
        offset += piece.len();
        if piece.len() < PIECE {
            return Ok(());
        }
    }
}

/// The largest string that the server stores. Where `CONFIG` is forbidden, the default has to do.
async fn largest_string(connection: &mut MultiplexedConnection) -> u64 {
    let reply = redis::cmd("CONFIG").arg(&["GET", "proto-max-bulk-len"]).query_async(connection).await;
    let settings: HashMap<String, u64> = reply.unwrap_or_default();
    settings.into_values().fold(MAX_FILE, u64::min)
}

/// Checks that a name stays inside the directory. Whatever can write to Redis must not be able to write elsewhere.
pub(super) fn check_file_name(options: &RedisOptions, name: &str) -> Result<(), StoreError> {
    // A file in the root needs only the checks of its own name.
    let (folder, file) = name.split_once('/').unwrap_or((FOLDERS[0], name));

    if FOLDERS.contains(&folder) && !file.contains('/') && !file.starts_with('.') && !file.is_empty() {
        Ok(())
    } else {
        Err(options.unavailable(format!("{name:?} in its list of files is not a file of a log")))
    }
}

impl Disk for TermDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.local.list(folder)
    }

    fn make_folder(&self, folder: &str) -> io::Result<()> {
        self.local.make_folder(folder)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let local = self.local.create(name)?;
        let number = self.created.fetch_add(1, Relaxed);
        let key = Key::new(format!("file:{}-{number}", self.term));
        self.assign(&[(name, Some(&key))]);
        Ok(self.file(name, local, key))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(name, self.local.open(name)?, self.key(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let key = self.key(from)?;
        self.local.rename(from, to)?;
        // The new name first, or the key would go with the old one.
        self.assign(&[(to, Some(&key)), (from, None)]);
        Ok(())
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let key = self.key(from)?;
        self.local.link(from, to)?;
        self.assign(&[(to, Some(&key))]);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.local.remove(name)?;
        self.assign(&[(name, None)]);
        Ok(())
    }

    fn sync_folder(&self, _: &str) -> io::Result<()> {
        self.commits.commit_blocking()
    }

    fn shortage(&self) -> Option<&'static str> {
        let is_redis_short = self.commits.is_short_of_memory.load(Relaxed);
        is_redis_short.then_some("Redis has almost reached its maxmemory").or_else(|| self.local.shortage())
    }

    fn largest_file(&self) -> u64 {
        self.largest_file
    }

    fn outlives_process(&self) -> Option<LogFuture<'static, ()>> {
        Some(Box::pin(self.commits.commit()))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.local.path(name)
    }
}

struct TermFile {
    local: Arc<dyn DiskFile>,
    key: Arc<Key>,
    commits: Arc<Commits>,
    largest: u64,
    /// It is a client's body, which is written on a thread that may block.
    is_upload: bool,
}

impl DiskFile for TermFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        // Redis would refuse it in the middle of a commit, and in every repeat of that.
        if offset + bytes.len() as u64 > self.largest {
            let why = format!(
                "Redis stores at most {} MiB in one piece: see its proto-max-bulk-len",
                self.largest >> 20
            );
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
        }

        // Whole or not at all, so that Redis never has a part of a frame.
        disk::write_all(&*self.local, bytes, offset)?;

        let mut next = self.commits.lock();
        if self.key.is_linked() {
            next.batch.write(&self.key.name, offset, bytes);
        }
        let must_wait = self.is_upload && next.batch.bytes() >= PIECE;
        drop(next);

        // Otherwise a fast client would put its whole body into the batch, and so into memory.
        if must_wait {
            self.commits.commit_blocking()?;
        }
        Ok(bytes.len())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.local.read_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.commits.commit_blocking()
    }

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Redis cannot shorten a string, so it gets the rest again. That is only needed after an error.
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.local.set_len(len)?;
        let rest = disk::read(&*self.local, 0, len as usize)?;

        let mut next = self.commits.lock();
        if self.key.is_linked() {
            next.batch.push("UNLINK", &self.key.name, &[]);
            next.batch.write(&self.key.name, 0, &rest);
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.local.len()
    }
}
