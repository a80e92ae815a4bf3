//! A shared client that limits concurrent requests and reconnects after a request goes unanswered.

use std::sync::{Mutex, PoisonError};

use tokio::sync::Semaphore;

/// Builds a client with a fresh connection pool; `None` if that fails.
type Make<C> = Box<dyn Fn() -> Option<C> + Send + Sync>;

/// A shared client. A network failure can leave several pooled connections half-open, and each would cost a
/// full timeout. So the first unanswered request replaces the whole pool.
pub(crate) struct Connections<C> {
    client: Mutex<C>,
    make: Make<C>,
    permits: Semaphore,
}

impl<C> Connections<C> {
    /// Allows at most `at_once` requests in flight.
    pub(crate) fn new(client: C, at_once: usize, make: Make<C>) -> Self {
        Self { client: Mutex::new(client), make, permits: Semaphore::new(at_once) }
    }

    /// Replaces the pool, so the next request uses a new connection.
    pub(crate) fn replace(&self) {
        if let Some(client) = (self.make)() {
            *self.client.lock().unwrap_or_else(PoisonError::into_inner) = client;
        }
    }
}

impl<C: Clone> Connections<C> {
    /// The current client.
    pub(crate) fn client(&self) -> C {
        self.client.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sends a request. If it times out, or the caller drops this future first (its timeout was shorter), the
    /// next request uses a new connection.
    pub(crate) async fn ask<T, E>(
        &self,
        request: impl AsyncFnOnce(C) -> Result<T, E>,
        is_silent: impl FnOnce(&E) -> bool,
    ) -> Result<T, E> {
        // The semaphore is never closed, so this is never `None`. A caller that gives up here has sent
        // nothing.
        let _permit = self.permits.acquire().await.ok();
        let mut suspect = SuspectConnection { connections: self, stands: true };
        let result = request(self.client()).await;
        suspect.stands = result.as_ref().is_err_and(is_silent);
        result
    }
}

struct SuspectConnection<'a, C> {
    connections: &'a Connections<C>,
    stands: bool,
}

impl<C> Drop for SuspectConnection<'_, C> {
    fn drop(&mut self) {
        if self.stands {
            self.connections.replace();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use super::*;

    const AT_ONCE: usize = 64;

    #[tokio::test]
    async fn silence_and_a_given_up_request_replace_the_client_and_an_answer_does_not() {
        let made = AtomicU32::new(0);
        let connections =
            Connections::new(0, AT_ONCE, Box::new(move || Some(made.fetch_add(1, Ordering::Relaxed) + 1)));
        let is_silent = |error: &&str| *error == "silent";
        assert_eq!(connections.ask(async |_| Ok::<_, &str>(1), is_silent).await, Ok(1));
        let _ = connections.ask(async |_| Err::<(), _>("refused"), is_silent).await;
        assert_eq!(connections.client(), 0);
        let _ = connections.ask(async |_| Err::<(), _>("silent"), is_silent).await;
        assert_eq!(connections.client(), 1);
        let never = connections.ask(async |_| std::future::pending::<Result<(), &str>>().await, is_silent);
        assert!(tokio::time::timeout(Duration::from_millis(1), never).await.is_err());
        assert_eq!(connections.client(), 2);
    }

    #[tokio::test]
    async fn many_requests_wait_for_a_permit_and_giving_up_there_costs_no_connection() {
        let made = AtomicU32::new(0);
        let connections =
            Connections::new(0, AT_ONCE, Box::new(move || Some(made.fetch_add(1, Ordering::Relaxed) + 1)));
        let (now, most) = (AtomicU32::new(0), AtomicU32::new(0));
        let request = async || {
            let work = async |_| {
                most.fetch_max(now.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(1)).await;
                now.fetch_sub(1, Ordering::Relaxed);
                Ok::<_, &str>(())
            };
            connections.ask(work, |_| true).await
        };
        let all = futures_util::future::join_all((0..5 * AT_ONCE).map(|_| request())).await;
        assert!(all.iter().all(Result::is_ok));
        assert_eq!(most.load(Ordering::Relaxed) as usize, AT_ONCE);
        let places = connections.permits.acquire_many(AT_ONCE as u32).await.unwrap();
        assert!(tokio::time::timeout(Duration::from_millis(1), request()).await.is_err());
        assert_eq!(connections.client(), 0);
        drop(places);
    }
}
