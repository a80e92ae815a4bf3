//! Copies a whole log out of Redis while it is in use, or into Redis before it is.
//!
//! **No half of a log is ever taken for a whole one.** A backup gets the name of its directory last. A restore
//! uploads its files under keys that nothing refers to, and then lists them in one step.

use std::path::Path;

use super::connection::RedisConnection;
use super::options::StoreError;
use super::term::{NODES, boot};
use super::term_disk::check_file_name;
use super::{committer, scripts};
use crate::LogOptions;
use crate::backup::{NewLog, StoppedLog, check_and_close};
use crate::disk::{self, Disk};
use crate::engine::journal::random;
use crate::engine::snapshot::data_files;

/// How often a backup begins anew because the log has changed.
const ATTEMPTS: usize = 5;
/// Bytes that are copied at once.
const PIECE: usize = 1 << 20;

/// The term, the losses, and the name, key and length of each file.
type Listing = (u64, u64, Vec<(String, String, usize)>);

/// A file as the listing shows it.
struct ListedFile {
    name: String,
    key: String,
    len: usize,
}

impl RedisConnection {
    /// Writes the log, as it is at one commit, to a new directory.
    ///
    /// # Errors
    /// [`StoreError`], also if there is no log of this name.
    pub async fn back_up(&self, dir: &Path) -> Result<(), StoreError> {
        if self.look(None).await?.is_unused() {
            return Err(self.options.unavailable("it has never been used: check the address and its stream"));
        }

        for _ in 0..ATTEMPTS {
            if self.try_back_up(dir).await? {
                return Ok(());
            }
        }
        Err(self
            .options
            .unavailable("its files change faster than they can be copied: try again with fewer writes"))
    }

    /// Within a term, files only grow or go. So their beginnings are still those of the listed commit; false if one
    /// has gone, or the term has.
    async fn try_back_up(&self, dir: &Path) -> Result<bool, StoreError> {
        let options = &*self.options;
        let unusable = |source| StoreError::Directory { path: dir.to_owned(), source };
        let backup = NewLog::begin(dir).map_err(unusable)?;

        let listed = scripts::call(options, scripts::LIST).query_async(&mut self.connection.clone()).await;
        let (term, losses, files): Listing =
            listed.map_err(|error| options.failed("reading the log", &error))?;
        for (name, key, len) in files {
            if !self.back_up_file(ListedFile { name, key, len }, &backup, dir).await? {
                return Ok(false);
            }
        }

        // A new leader may have truncated or rewritten files meanwhile.
        if self.look(None).await?.term != term {
            return Ok(false);
        }

        // Closed as a successor would close it. Elsewhere it would look like a power cut, with every pending write in doubt.
        let as_successor = LogOptions { boot: boot(losses), ..LogOptions::new(backup.disk.path("")) };
        check_and_close(as_successor).await.map_err(|error| unusable(std::io::Error::other(error)))?;
        backup.finish().map_err(unusable)?;
        Ok(true)
    }

    /// Copies a file up to its listed length; false if it has gone. Errors name `dir`.
    async fn back_up_file(
        &self,
        listed: ListedFile,
        backup: &NewLog,
        dir: &Path,
    ) -> Result<bool, StoreError> {
        let options = &*self.options;
        let mut connection = self.connection.clone();
        let unusable = |source| StoreError::Directory { path: dir.to_owned(), source };

        check_file_name(options, &listed.name)?;
        let file = backup.disk.create(&listed.name).map_err(unusable)?;

        for start in (0..listed.len).step_by(PIECE) {
            let end = listed.len.min(start + PIECE);
            let mut range = redis::cmd("GETRANGE");
            range.arg(options.key(&listed.key)).arg(start).arg(end - 1);

            let piece: Vec<u8> = range
                .query_async(&mut connection)
                .await
                .map_err(|error| options.failed("reading the log", &error))?;
            if piece.len() < end - start {
                return Ok(false);
            }
            disk::write_all(&*file, &piece, start as u64).map_err(unusable)?;
        }

        file.sync().map_err(unusable)?;
        Ok(true)
    }

    /// Makes a log that has never been used a copy of one in files. It is checked in the temporary directory first.
    ///
    /// # Errors
    /// [`StoreError`]. Unless the last step has failed, the log is still unused.
    pub async fn restore(&self, from: &StoppedLog) -> Result<(), StoreError> {
        let options = &*self.options;
        let mut connection = self.connection.clone();
        let already_used =
            || options.unavailable("it is in use already, and is not overwritten: choose another stream");

        let observation = self.look(None).await?;
        if !observation.is_unused() {
            return Err(already_used());
        }

        let scratch = std::env::temp_dir().join(format!("update-log-{:016x}", random()));
        let unusable = |source| StoreError::Directory { path: scratch.clone(), source };
        let copy = from.checked_copy(&scratch).await?;
        let mut names = data_files(&copy.disk.path("")).map_err(unusable)?;
        // The proxies' settings name the nodes, as for a log in files. The stored list would overrule them, and its
        // addresses may be gone.
        names.retain(|name| name != NODES);

        let attempt = random();
        let files: Vec<_> = (names.iter().zip(0..))
            .map(|(name, index)| (name, format!("file:0-{attempt:x}-{index}")))
            .collect();
        if let Err(error) = self.upload(&copy, &files).await {
            self.unlink(&files).await;
            return Err(error);
        }

        // After an error here the log may have adopted the keys, so they stay.
        let mut adopt = scripts::call(options, scripts::RESTORE);
        let reply = adopt.arg(&files).query_async::<bool>(&mut connection).await;
        let is_adopted = reply.map_err(|error| options.failed("restoring the log", &error))?;
        if !is_adopted {
            self.unlink(&files).await;
            return Err(already_used());
        }
        committer::wait_for_replicas(options, &mut connection, &observation.run).await
    }

    /// Stores each of the files, given by name and key.
    async fn upload(&self, from: &NewLog, files: &[(&String, String)]) -> Result<(), StoreError> {
        for (name, key) in files {
            let unreadable = |source| StoreError::Directory { path: from.disk.path(name), source };
            let file = from.disk.open(name).map_err(unreadable)?;

            for offset in (0..file.len().map_err(unreadable)?).step_by(PIECE) {
                let piece = disk::read(&*file, offset, PIECE).map_err(unreadable)?;
                let mut write = redis::cmd("SETRANGE");
                write.arg(self.options.key(key)).arg(offset).arg(piece);
                let written = write.exec_async(&mut self.connection.clone()).await;
                written.map_err(|error| self.options.failed(&format!("storing {name}"), &error))?;
            }
        }
        Ok(())
    }

    async fn unlink(&self, files: &[(&String, String)]) {
        let keys: Vec<_> = files.iter().map(|(_, key)| self.options.key(key)).collect();
        let _ = redis::cmd("UNLINK").arg(keys).exec_async(&mut self.connection.clone()).await;
    }
}
