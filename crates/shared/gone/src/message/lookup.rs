//! Looks up the holder of a lease.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::keeper;
use crate::lease::rules::{Standing, View};
use crate::lock::{Id, Lock};
use crate::message::PublishedKey;
use crate::message::sender::Whereabouts;

/// Timeout for reading the lock.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Result of looking up a holder.
pub type LookupFuture<'a> = Pin<Box<dyn Future<Output = Result<Option<Whereabouts>, String>> + Send + 'a>>;

/// Looks up the holder of a lease, usually in the lock.
pub trait Lookup: Send + Sync + 'static {
    /// The holder's address and token, `None` when nobody holds it, or why the lookup failed. It must return within a
    /// few seconds.
    fn look_up<'a>(&'a self, id: &'a str) -> LookupFuture<'a>;
}

impl<F, Looking> Lookup for F
where
    F: Fn(String) -> Looking + Send + Sync + 'static,
    Looking: Future<Output = Result<Option<Whereabouts>, String>> + Send + 'static,
{
    fn look_up<'a>(&'a self, id: &'a str) -> LookupFuture<'a> {
        Box::pin(self(id.to_owned()))
    }
}

/// Looks up holders in the lock.
#[derive(Clone, Debug)]
pub struct InLock {
    /// The lock.
    pub lock: Arc<dyn Lock>,
    /// Whether legacy (go-one) nodes contend too.
    pub compat: bool,
}

impl Lookup for InLock {
    fn look_up<'a>(&'a self, id: &'a str) -> LookupFuture<'a> {
        Box::pin(async move {
            let view = keeper::look(self.lock.as_ref(), &Id::new(id)?, self.compat, LOOKUP_TIMEOUT).await;
            Ok(whereabouts(&view.map_err(|error| error.to_string())?))
        })
    }
}

/// The holder's address for messages, if there is a holder that accepts messages.
#[must_use]
pub fn whereabouts(view: &View) -> Option<Whereabouts> {
    // A holder that accepts no messages may have recorded a name instead of an address.
    let held = view.standing == Standing::Held && view.address.contains("://");
    let key = PublishedKey::in_owner(&view.owner);
    held.then(|| Whereabouts { address: view.address.clone(), token: view.token, key })
}
