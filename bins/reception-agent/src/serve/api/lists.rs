//! Serves lists: immediately, by long poll, or as server-sent events.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daemon::drain::Drain;
use daemon::http::Refusal;
use futures_util::StreamExt;
use http::Response;
use percent_encoding::percent_decode_str;
use reception::{Tag, View, Watcher};
use serde_json::Value;
use tokio::time::Instant;

use super::answer::{Content, events, text};
use super::body::{tag, time};
use crate::serve::watched_lists::ListHandle;

/// Renders a list as JSON.
type Render<T> = Arc<dyn Fn(&View<T>) -> Value + Send + Sync>;

/// Narrows a list to what one caller has asked for.
pub type Select<T> = Box<dyn Fn(View<T>) -> View<T> + Send + Sync>;

/// How a list is rendered as a response.
pub struct ListFormat<T> {
    /// Returns the list's index.
    pub index: fn(&T) -> u64,
    /// Builds the response body.
    pub render: Render<T>,
    /// `None` for the whole list.
    pub select: Option<Select<T>>,
}

impl<T> ListFormat<T> {
    fn selected(&self, view: View<T>) -> View<T> {
        match &self.select {
            Some(select) => select(view),
            None => view,
        }
    }

    /// Only the text of a whole list is shared with other callers.
    fn text(&self, handle: &ListHandle<T>, view: &View<T>) -> Bytes {
        match self.select {
            Some(_) => format!("{}\n", (self.render)(view)).into(),
            None => handle.text(view, &*self.render),
        }
    }
}

/// The parameters of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// The index of the list that the caller already has.
    pub index: Option<u64>,
    /// How long to wait for a different index.
    pub wait: Duration,
    /// Only instances that have all of these.
    pub tags: Vec<Tag>,
}

impl Query {
    /// Parses a query string, capping the wait at `longest`.
    ///
    /// # Errors
    /// 400 for an unknown or invalid parameter.
    pub fn parse(text: Option<&str>, longest: Duration) -> Result<Self, Refusal> {
        let mut query = Self::default();
        for pair in text.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=').unwrap_or((pair, "")) {
                ("index", value) => {
                    let index = value
                        .parse()
                        .map_err(|_| Refusal::bad(format!("index: '{value}' is not a number")))?;
                    query.index = Some(index);
                }
                ("wait", value) => query.wait = time("wait", value)?.min(longest),
                ("tag", value) => query.tags.push(tag(&form_decoded(value))?),
                (other, _) => {
                    return Err(Refusal::bad(format!(
                        "unknown query parameter '{other}': expected wait, index or tag"
                    )));
                }
            }
        }
        Ok(query)
    }
}

/// HTTP libraries write a space in a query as `+`.
fn form_decoded(value: &str) -> String {
    percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned()
}

/// Returns the current view of a list, waiting for the first one if necessary.
///
/// # Errors
/// 503 with the reason when there is none within `timeout`.
pub async fn first<T>(watcher: &mut Watcher<T>, timeout: Duration) -> Result<View<T>, Refusal>
where
    T: Clone + PartialEq + Send + Sync + 'static,
{
    if let Ok(view) = watcher.latest() {
        return Ok(view);
    }
    match tokio::time::timeout(timeout, watcher.next()).await {
        Ok(Some(view)) => Ok(view),
        _ => {
            let why = watcher
                .latest()
                .err()
                .flatten()
                .map_or("the store has not responded yet".to_owned(), |why| why.to_string());
            Err(Refusal::unanswered(format!("cannot read the list: {why}")))
        }
    }
}

/// Responds once: when the list differs from the caller's, or when the wait ends. Waiting needs a permit.
///
/// # Errors
/// 503 when there is no list, or no permit.
pub async fn once<T, P>(
    mut handle: ListHandle<T>,
    list_format: ListFormat<T>,
    query: Query,
    timeout: Duration,
    drain: &Drain,
    permit: impl FnOnce() -> Result<P, Refusal>,
) -> Result<Response<Content>, Refusal>
where
    T: Clone + PartialEq + Send + Sync + 'static,
{
    let ends = Instant::now() + query.wait;
    let mut view = list_format.selected(first(&mut handle.watcher, timeout).await?);
    let known = |view: &View<T>| query.index == Some((list_format.index)(&view.value));
    if known(&view) && !query.wait.is_zero() {
        let _permit = permit()?;
        loop {
            tokio::select! {
                Some(next) = handle.watcher.next() => {
                    view = list_format.selected(next);
                    if !known(&view) {
                        break;
                    }
                }
                () = tokio::time::sleep_until(ends) => break,
                () = drain.draining() => break,
            }
        }
    }
    Ok(text(list_format.text(&handle, &view)))
}

/// Streams an event for the current list and one for each change, until the caller disconnects or the agent
/// shuts down. Events are not queued: a slow caller skips changes and gets the latest list.
///
/// # Errors
/// 503 when there is no list.
pub async fn stream<T>(
    mut handle: ListHandle<T>,
    list_format: ListFormat<T>,
    timeout: Duration,
    heartbeat: Duration,
    drain: Drain,
    permit: impl Send + 'static,
) -> Result<Response<Content>, Refusal>
where
    T: Clone + PartialEq + Send + Sync + 'static,
{
    first(&mut handle.watcher, timeout).await?;
    // A cloned watcher yields the current list first.
    handle.watcher = handle.watcher.clone();
    let subscriber = Subscriber { handle, list_format, sent: None };

    let state = (subscriber, drain, permit);
    let updates = futures_util::stream::unfold(state, move |(mut subscriber, drain, permit)| async move {
        let pieces = tokio::select! {
            pieces = subscriber.next_event() => pieces?,
            () = tokio::time::sleep(heartbeat) => vec![Bytes::from_static(b":\n\n")],
            () = drain.draining() => return None,
        };
        Some((futures_util::stream::iter(pieces), (subscriber, drain, permit)))
    });
    Ok(events(updates.flatten()))
}

/// The list of one event stream.
struct Subscriber<T> {
    handle: ListHandle<T>,
    list_format: ListFormat<T>,
    /// The index of the last event, and whether that list was stale.
    sent: Option<(u64, bool)>,
}

impl<T: Clone + PartialEq + Send + Sync + 'static> Subscriber<T> {
    /// Skips the changes of instances that the caller has not selected. Cancel safe.
    async fn next_event(&mut self) -> Option<Vec<Bytes>> {
        loop {
            let view = self.list_format.selected(self.handle.watcher.next().await?);
            let index = (self.list_format.index)(&view.value);

            let state = Some((index, view.is_stale()));
            if std::mem::replace(&mut self.sent, state) != state {
                return Some(event(self.list_format.text(&self.handle, &view), index));
            }
        }
    }
}

/// Builds an event in chunks, so that all streams share the JSON line. An empty line ends the event.
fn event(line: Bytes, index: u64) -> Vec<Bytes> {
    let head = Bytes::from(format!("event: services\nid: {index}\ndata: "));
    vec![head, line, Bytes::from_static(b"\n")]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read_and_waits_are_cut() {
        let parse = |text| Query::parse(Some(text), Duration::from_secs(60));
        let wait = Duration::from_secs(30);
        assert_eq!(parse("wait=30s&index=7").unwrap(), Query { index: Some(7), wait, tags: Vec::new() });
        assert_eq!(parse("tag=a+b&tag=c%2B").unwrap().tags, ["a b", "c+"].map(|text| tag(text).unwrap()));
        assert_eq!(parse("wait=2h").unwrap().wait, Duration::from_secs(60));
        assert_eq!(Query::parse(None, wait).unwrap(), Query::default());
        for bad in ["index=x", "wait=5", "wiat=5s", "tag=", "tag=a%0Ab"] {
            assert_eq!(parse(bad).unwrap_err().status, 400, "{bad}");
        }
    }
}
