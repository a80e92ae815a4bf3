//! Spooling: bodies too large for a record are stored in separate files.
//!
//! **A body and its name are durable before the write that refers to it is appended.** Until that write is durable
//! too, the file is removed as soon as its request is dropped.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::journal::random;
use super::shared::{Shared, disk_error};
use crate::body_file::BodyFileGuard;
use crate::disk::{Disk, DiskFile, write_all};
use crate::format::record::SpoolRef;
use crate::{AppendError, LogError, LogFuture, Spool, SpooledBody};

/// The folder of the bodies.
pub(crate) const FOLDER: &str = "spool";
/// Write buffer size; larger chunks bypass it. Each upload in progress has one, so it determines how many fit
/// in memory.
const BUFFER: usize = 32 * 1024;

/// A body that the log keeps.
pub(crate) fn kept_body(disk: &Arc<dyn Disk>, reference: &SpoolRef) -> SpooledBody {
    let name = format!("{FOLDER}/{}", reference.name);
    SpooledBody {
        path: disk.path(&name),
        len: reference.len,
        crc: reference.crc,
        guard: Some(BodyFileGuard::kept(disk.clone(), name)),
    }
}

/// A body being written.
pub(crate) struct SpoolFile {
    shared: Arc<Shared>,
    file: Arc<dyn DiskFile>,
    guard: Arc<BodyFileGuard>,
    buffer: BytesMut,
    /// The length and checksum of what has left the buffer.
    len: u64,
    crc: u32,
}

impl SpoolFile {
    pub(crate) async fn begin(shared: Arc<Shared>) -> Result<Box<dyn Spool>, AppendError> {
        shared.check_capacity(0)?;

        let name = format!("{FOLDER}/{:016x}.body", random());
        let disk = shared.disk.clone();
        let file_name = name.clone();
        let created = threads::blocking(move || disk.create(&file_name)).await;
        let file = created.map_err(|error| disk_error(&*shared.disk, "create", &name, error))?;

        let guard = BodyFileGuard::temporary(shared.disk.clone(), name);
        Ok(Box::new(Self { shared, file, guard, buffer: BytesMut::new(), len: 0, crc: 0 }))
    }

    async fn flush(&mut self) -> Result<(), LogError> {
        let buffered = std::mem::take(&mut self.buffer);
        self.put(buffered.freeze()).await
    }

    async fn put(&mut self, bytes: Bytes) -> Result<(), LogError> {
        let file = self.file.clone();
        let offset = self.len;
        self.crc = crc32c::crc32c_append(self.crc, &bytes);
        self.len += bytes.len() as u64;

        let written = threads::blocking(move || write_all(&*file, &bytes, offset)).await;
        written.map_err(|error| disk_error(&*self.shared.disk, "write", self.guard.name(), error))
    }
}

impl Spool for SpoolFile {
    fn write(&mut self, chunk: Bytes) -> LogFuture<'_, Result<(), AppendError>> {
        Box::pin(async move {
            self.shared.check_capacity(self.len + (self.buffer.len() + chunk.len()) as u64)?;

            if self.buffer.len() + chunk.len() > BUFFER && !self.buffer.is_empty() {
                self.flush().await?;
            }
            if chunk.len() >= BUFFER {
                return Ok(self.put(chunk).await?);
            }

            if self.buffer.is_empty() {
                self.buffer.reserve(BUFFER);
            }
            self.buffer.extend_from_slice(&chunk);
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>) -> LogFuture<'static, Result<SpooledBody, AppendError>> {
        Box::pin(async move {
            self.flush().await?;

            let Self { shared, file, guard, len, crc, .. } = *self;
            let disk = shared.disk.clone();
            let synced = threads::blocking(move || file.sync().and_then(|()| disk.sync_folder(FOLDER))).await;
            synced.map_err(|error| disk_error(&*shared.disk, "sync", guard.name(), error))?;

            let path = shared.disk.path(guard.name());
            Ok(SpooledBody { path, len, crc, guard: Some(guard) })
        })
    }
}
