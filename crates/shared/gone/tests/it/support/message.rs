//! Helpers for the message tests: an in-memory lock, inbox and outbox, and waiting.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gone::message::stdin::Form;
use gone::message::{
    Delivery, Encryption, HolderLimits, Inbox, InboxOptions, Outbox, OutboxOptions, SendOptions, Turn,
    Whereabouts,
};

/// Timeout for conditions that must become true.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);
/// Wait through all failures.
pub(crate) const WAIT: SendOptions = SendOptions { timeout: None, only_absence: false, wait: true };
/// Fail when there is no holder, or after a timeout.
pub(crate) const NOW: SendOptions =
    SendOptions { timeout: Some(Duration::from_secs(20)), only_absence: false, wait: false };

/// A stand-in for the lock that only supports holder lookups.
#[derive(Clone, Default)]
pub(crate) struct Store(Arc<Mutex<Option<Whereabouts>>>);

impl Store {
    pub(crate) fn of(address: &str, token: u64) -> Self {
        let store = Self::default();
        store.set(address, token);
        store
    }

    pub(crate) fn set(&self, address: &str, token: u64) {
        *self.0.lock().unwrap() = Some(Whereabouts { address: address.to_owned(), token, key: None });
    }

    pub(crate) fn clear(&self) {
        *self.0.lock().unwrap() = None;
    }

    pub(crate) fn outbox(&self, encryption: Encryption) -> Outbox {
        self.outbox_of(OutboxOptions::new(encryption))
    }

    pub(crate) fn plain(&self) -> Outbox {
        self.outbox(Encryption::PlainText)
    }

    pub(crate) fn outbox_of(&self, options: OutboxOptions) -> Outbox {
        let store = self.clone();
        let look_up = move |_: String| {
            let found = store.0.lock().unwrap().clone();
            async move { Ok(found) }
        };
        Outbox::new(options, look_up).unwrap()
    }
}

pub(crate) fn options(encryption: Encryption) -> InboxOptions {
    InboxOptions {
        listen: "tcp://127.0.0.1:*".into(),
        encryption,
        limits: HolderLimits::default(),
        compat: false,
    }
}

pub(crate) async fn inbox() -> Inbox {
    Inbox::listen(options(Encryption::PlainText)).await.unwrap()
}

pub(crate) fn begin(inbox: &Inbox, id: &str, token: u64, form: Form) -> Turn {
    inbox.begin(id, token, form, Arc::new(|| true))
}

/// The next `count` messages.
pub(crate) async fn next(receiver: &mut Turn, count: usize) -> Vec<Delivery> {
    let mut taken = Vec::new();
    let all = async {
        while taken.len() < count {
            assert!(receiver.recv(&mut taken).await, "the receiver ended after {taken:?}");
        }
    };
    let outcome = tokio::time::timeout(testkit::scaled(LIMIT), all).await;
    outcome.unwrap_or_else(|_| panic!("{count} messages do not come"));
    taken
}

pub(crate) fn texts(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries.iter().map(|delivery| std::str::from_utf8(&delivery.data).unwrap()).collect()
}
