//! Bodies too large for a record: stored under their own key in Redis, and in a local file in each process
//! that sends them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::shared::Inner;
use crate::body_file::BodyFileGuard;
use crate::disk::{DiskFile, write_all};
use crate::file::shared::disk_error;
use crate::{AppendError, LogError, LogFuture, Spool, SpooledBody};

/// The folder of the bodies.
pub(super) const FOLDER: &str = "bodies";
/// Bytes that are fetched at once.
const PART: usize = 1 << 20;
/// Bytes that are stored at once; each upload in progress buffers this much.
const BUFFER: usize = 64 * 1024;
/// TTL of a body whose write has not been appended.
const UNUSED_BODY_TTL_SECONDS: u64 = 3600;

/// A body being uploaded: written both to a local file and to Redis.
pub(super) struct RedisSpool {
    inner: Arc<Inner>,
    file: Arc<dyn DiskFile>,
    name: String,
    guard: Arc<BodyFileGuard>,
    buffer: BytesMut,
    len: u64,
    crc: u32,
}

impl RedisSpool {
    pub(super) async fn begin(inner: Arc<Inner>) -> Result<Box<dyn Spool>, AppendError> {
        if inner.outage.borrow().is_some() {
            return Err(AppendError::Log(inner.outage_error()));
        }
        let name = format!("{}.body", super::random());
        let (log, body) = (Arc::downgrade(&inner), name.clone());
        let then = move || {
            if let Some(inner) = log.upgrade() {
                inner.handle.clone().spawn(remove_unused_body(inner, body.clone()));
            }
        };
        let (file, guard) = create(&inner, &name, Some(Box::new(then))).await?;
        Ok(Box::new(Self { inner, file, name, guard, buffer: BytesMut::new(), len: 0, crc: 0 }))
    }

    fn check_capacity(&self, more: usize) -> Result<(), AppendError> {
        let limit = self.inner.options.max_pending_bytes;
        let usage = &mut self.inner.core().usage;
        let pending_bytes = usage.pending_bytes;
        if pending_bytes.saturating_add(self.len + (self.buffer.len() + more) as u64) > limit {
            usage.refused += 1;
            return Err(AppendError::Full { pending_bytes, limit });
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), AppendError> {
        let bytes = self.buffer.split().freeze();
        self.crc = crc32c::crc32c_append(self.crc, &bytes);
        let at = self.len;
        self.len += bytes.len() as u64;
        let key = self.inner.options.key(&format!("b:{}", self.name));
        // On the engine's own runtime: connections live there.
        let storing = store(self.inner.clone(), key, at, bytes.clone());
        self.inner.handle.spawn(storing).await.map_err(|_| LogError::Closed)??;
        write(&self.inner, &self.file, &self.name, bytes, at).await?;
        Ok(())
    }
}

impl Spool for RedisSpool {
    fn write(&mut self, chunk: Bytes) -> LogFuture<'_, Result<(), AppendError>> {
        Box::pin(async move {
            // Check before buffering: the caller may write a refused chunk again.
            self.check_capacity(chunk.len())?;
            self.buffer.extend_from_slice(&chunk);
            if self.buffer.len() >= BUFFER { self.flush().await } else { Ok(()) }
        })
    }

    fn finish(mut self: Box<Self>) -> LogFuture<'static, Result<SpooledBody, AppendError>> {
        Box::pin(async move {
            self.flush().await?;
            let path = self.inner.body_path(&self.name);
            Ok(SpooledBody { path, len: self.len, crc: self.crc, guard: Some(self.guard) })
        })
    }
}

async fn store(inner: Arc<Inner>, key: String, at: u64, bytes: Bytes) -> Result<(), LogError> {
    let mut parts = redis::pipe();
    // Writing by offset is idempotent, so a part can be resent.
    parts.cmd("SETRANGE").arg(&key).arg(at).arg(&bytes[..]).ignore();
    parts.cmd("EXPIRE").arg(&key).arg(UNUSED_BODY_TTL_SECONDS).ignore();
    // Redis may have closed the connection while it was idle.
    let mut tried = false;
    while let Err(error) = parts.query_async::<()>(&mut inner.bulk().await?).await {
        inner.reads_again(&error, &mut tried).await.map_err(|_| LogError::Unavailable {
            log: inner.options.address(),
            what: format!("storing a body: {error}"),
        })?;
    }
    Ok(())
}

/// Removes a body that no write uses: its request was aborted, refused or a duplicate. Bodies in use have no
/// TTL and are kept.
async fn remove_unused_body(inner: Arc<Inner>, name: String) {
    let mut call = inner.scripts.remove_unused_body.prepare_invoke();
    call.key(inner.options.key(&format!("b:{name}")));
    // If this fails, the key expires anyway.
    let _ = inner.ask::<i64>(&call).await;
}

async fn create(
    inner: &Inner,
    name: &str,
    then: Option<Box<dyn Fn() + Send + Sync>>,
) -> Result<(Arc<dyn DiskFile>, Arc<BodyFileGuard>), LogError> {
    let file_name = format!("{FOLDER}/{name}");
    let (disk, to_create) = (inner.disk.clone(), file_name.clone());
    let file = threads::blocking(move || disk.create(&to_create)).await;
    let file = file.map_err(|error| disk_error(&*inner.disk, "create", &file_name, error))?;
    Ok((file, BodyFileGuard::temporary(inner.disk.clone(), file_name, then)))
}

async fn write(
    inner: &Inner,
    file: &Arc<dyn DiskFile>,
    name: &str,
    bytes: Bytes,
    at: u64,
) -> Result<(), LogError> {
    let file = file.clone();
    let written = threads::blocking(move || write_all(&*file, &bytes, at)).await;
    written.map_err(|error| disk_error(&*inner.disk, "write", &format!("{FOLDER}/{name}"), error))
}

/// Downloads a body to a local file, which is deleted with its last reader. `None` if the stored body does not
/// match `len` and `crc`.
pub(super) async fn fetch(
    inner: &Inner,
    name: &str,
    len: u64,
    crc: u32,
) -> Result<Option<SpooledBody>, LogError> {
    // Each reader gets its own file, and removes only that.
    let local = format!("{}-{name}", super::random());
    let (file, guard) = create(inner, &local, None).await?;
    let key = inner.options.key(&format!("b:{name}"));
    let (mut at, mut found) = (0, 0);
    while at < len {
        let end = (at + PART as u64).min(len) - 1;
        let part: Vec<u8> = inner.query(redis::cmd("GETRANGE").arg(&key).arg(at).arg(end)).await?;
        if part.is_empty() {
            break;
        }
        found = crc32c::crc32c_append(found, &part);
        let from = at;
        at += part.len() as u64;
        write(inner, &file, &local, part.into(), from).await?;
    }
    let body = SpooledBody { path: inner.body_path(&local), len, crc, guard: Some(guard) };
    Ok((at == len && found == crc).then_some(body))
}
