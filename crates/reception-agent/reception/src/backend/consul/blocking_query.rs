//! Watches a value with a series of Consul blocking queries.

use std::sync::Arc;

use consul_client::Query;
use consul_client::blocking::{Cursor, IndexChange};
use supervise::Boottime;

use super::Store;
use super::query_limits::QuerySeries;
use crate::backend::{BackendFuture, Source};
use crate::error::Error;

/// A query in flight; resolves to its index and value.
type QueryFuture<T> = BackendFuture<'static, Result<(u64, T), Error>>;

/// A series of blocking queries. A query in flight survives when its caller is dropped: the server would keep
/// it open anyway.
pub(super) struct BlockingQuery<T> {
    store: Arc<Store>,
    ask: Box<dyn Fn(Query) -> QueryFuture<T> + Send>,
    cursor: Cursor,
    waiting: Option<QueryFuture<T>>,
    series: QuerySeries,
    answered: Option<Boottime>,
}

impl<T: Send + 'static> BlockingQuery<T> {
    pub(super) fn new(store: Arc<Store>, ask: impl Fn(Query) -> QueryFuture<T> + Send + 'static) -> Self {
        let (cursor, series) = (store.cursor(), store.query_limits.join());
        Self { store, ask: Box::new(ask), cursor, waiting: None, series, answered: None }
    }

    /// The next response, and whether its value may have changed. An error restarts the series. Cancel safe.
    pub(super) async fn answer(&mut self) -> Result<(IndexChange, T), Error> {
        let waiting = self.waiting.get_or_insert_with(|| {
            let (pause, query) =
                (self.cursor.pause(), self.series.limit_wait(self.cursor.query(rand::random())));
            let (waits, request, store) = (query.wait.is_some(), (self.ask)(query), self.store.clone());
            Box::pin(async move {
                tokio::time::sleep(pause).await;
                let _permit = store.query_limits.acquire(waits).await;
                request.await
            })
        });
        let answer = waiting.await;
        self.waiting = None;
        match answer {
            Ok((index, value)) => {
                self.answered = Some(Boottime::now());
                Ok((self.cursor.update(index), value))
            }
            Err(error) => {
                if let Error::Silent { .. } = error {
                    self.store.connections.replace();
                }
                self.restart();
                Err(error)
            }
        }
    }

    /// Makes the next query wait for changes after this index. No effect if an earlier query is still in
    /// flight.
    pub(super) fn after(&mut self, index: u64) {
        if self.waiting.is_none() {
            self.cursor = self.cursor.after(index);
        }
    }

    /// Makes the next query return immediately.
    pub(super) fn restart(&mut self) {
        self.waiting = None;
        self.cursor = self.store.cursor();
    }
}

impl<T: Send + 'static> Source<T> for BlockingQuery<T> {
    fn next(&mut self) -> BackendFuture<'_, Result<T, Error>> {
        // Return unchanged responses too: they confirm the value.
        Box::pin(async move { self.answer().await.map(|(_, value)| value) })
    }

    fn confirmed_at(&self) -> Option<Boottime> {
        self.answered
    }
}
