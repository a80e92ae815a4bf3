//! The register: a small document beside the lease, changed by compare-and-set.
//!
//! **A write that reports a conflict has written nothing.** A write that fails is different, because it may still take
//! effect. It is therefore not retried here: a second attempt could conflict with the first.

use std::future::Future;
use std::time::Duration;

use super::LockFuture;
use crate::error::LockError;

/// The content of a [`Register`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// The document.
    pub text: String,
    /// Never zero. Versions have no order, and a write of the same text may keep the version.
    pub version: u64,
}

/// A document of up to a few KiB. Reads are linearizable, and confirmed writes are durable.
///
/// It connects at the first call, and again after a call that failed or was cancelled.
pub trait Register: Send {
    /// The document; `None` if it was never written.
    ///
    /// # Errors
    /// [`LockError`]; the caller can retry.
    fn read(&mut self) -> LockFuture<'_, Option<Versioned>>;

    /// Writes the document if it still has this version (zero: if there is none). Returns the new version, or
    /// `None` if the version differed and nothing was written.
    ///
    /// # Errors
    /// [`LockError`]; the write may have taken effect, or may do so later.
    fn write<'a>(&'a mut self, version: u64, text: &'a str) -> LockFuture<'a, Option<u64>>;
}

/// A [`Register`] on one connection, without a timeout.
pub(super) trait RegisterStore: Send + Sync + 'static {
    /// See [`Register::read`].
    fn get(&self) -> impl Future<Output = Result<Option<Versioned>, LockError>> + Send;

    /// See [`Register::write`].
    fn set(&self, version: u64, text: &str) -> impl Future<Output = Result<Option<u64>, LockError>> + Send;
}

/// Adds the timeout and the reconnects to a [`RegisterStore`].
pub(super) struct Reconnecting<S> {
    /// The lock's address, for errors.
    lock: String,
    timeout: Duration,
    connect: Box<dyn Fn() -> LockFuture<'static, S> + Send>,
    /// `None` before the first request, during a request, and after one that did not succeed.
    store: Option<S>,
}

/// The response to a request, and the connection that it came on.
struct Completed<T, S> {
    response: T,
    store: S,
}

impl<S: RegisterStore> Reconnecting<S> {
    pub(super) fn boxed<F>(
        lock: String,
        timeout: Duration,
        connect: impl Fn() -> F + Send + 'static,
    ) -> Box<dyn Register>
    where
        F: Future<Output = Result<S, LockError>> + Send + 'static,
    {
        Box::new(Self { lock, timeout, connect: Box::new(move || Box::pin(connect())), store: None })
    }

    /// Runs one request, and connects first if necessary. The timeout covers both.
    ///
    /// The request owns the connection, and hands it back only if it succeeds. So a connection is never used again
    /// after a request on it has failed, timed out or been cancelled.
    async fn call<T, F>(&mut self, request: impl FnOnce(S) -> F) -> Result<T, LockError>
    where
        F: Future<Output = Result<Completed<T, S>, LockError>>,
    {
        let connecting = match self.store.take() {
            Some(store) => Box::pin(async { Ok(store) }),
            None => (self.connect)(),
        };

        let outcome = tokio::time::timeout(self.timeout, async { request(connecting.await?).await }).await;
        let Completed { response, store } =
            outcome.map_err(|_| LockError::Silent { lock: self.lock.clone(), within: self.timeout })??;

        self.store = Some(store);
        Ok(response)
    }
}

impl<S: RegisterStore> Register for Reconnecting<S> {
    fn read(&mut self) -> LockFuture<'_, Option<Versioned>> {
        Box::pin(self.call(|store| async move { Ok(Completed { response: store.get().await?, store }) }))
    }

    fn write<'a>(&'a mut self, version: u64, text: &'a str) -> LockFuture<'a, Option<u64>> {
        Box::pin(self.call(move |store| async move {
            Ok(Completed { response: store.set(version, text).await?, store })
        }))
    }
}

impl Versioned {
    /// Decodes the value of `key`. `lock` is the store's address, for the error.
    pub(super) fn decode(lock: &str, key: &str, value: Vec<u8>, version: u64) -> Result<Self, LockError> {
        String::from_utf8(value).map(|text| Self { text, version }).map_err(|_| LockError::Answer {
            lock: lock.to_owned(),
            what: format!("the value of {key} is not UTF-8; move that key, or use another id"),
        })
    }
}
