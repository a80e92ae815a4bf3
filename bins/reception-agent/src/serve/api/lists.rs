//! Serves lists: immediately, by long poll, or as server-sent events.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daemon::drain::Drain;
use daemon::http::Refusal;
use futures_util::StreamExt;
use http::Response;
use reception::{View, Watcher};
use serde_json::Value;
use tokio::time::Instant;

use super::answer::{Content, events, text};
use super::body::time;
use crate::serve::watched_lists::ListHandle;

/// Renders a list as JSON.
type Render<T> = Arc<dyn Fn(&View<T>) -> Value + Send + Sync>;

/// How a list is rendered as a response.
pub struct ListFormat<T> {
    /// Returns the list's index.
    pub index: fn(&T) -> u64,
    /// Builds the response body.
    pub render: Render<T>,
}

/// The parameters of a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// The index of the list that the caller already has.
    pub index: Option<u64>,
    /// How long to wait for a different index.
    pub wait: Duration,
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
                (other, _) => {
                    return Err(Refusal::bad(format!(
                        "unknown query parameter '{other}': expected wait or index"
                    )));
                }
            }
        }
        Ok(query)
    }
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
            let why =
                watcher.latest().err().flatten().map_or("no answer yet".to_owned(), |why| why.to_string());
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
    let mut view = first(&mut handle.watcher, timeout).await?;
    let known = |view: &View<T>| query.index == Some((list_format.index)(&view.value));
    if known(&view) && !query.wait.is_zero() {
        let _permit = permit()?;
        loop {
            tokio::select! {
                Some(next) = handle.watcher.next() => {
                    view = next;
                    if !known(&view) {
                        break;
                    }
                }
                () = tokio::time::sleep_until(ends) => break,
                () = drain.draining() => break,
            }
        }
    }
    Ok(text(handle.text(&view, &*list_format.render)))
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
    let watcher = handle.watcher.clone();
    let updates =
        futures_util::stream::unfold((watcher, handle, permit), move |(mut watcher, handle, permit)| {
            let (drain, render, index) = (drain.clone(), list_format.render.clone(), list_format.index);
            async move {
                let pieces = tokio::select! {
                    view = watcher.next() => {
                        let view = view?;
                        event(handle.text(&view, &*render), index(&view.value))
                    }
                    () = tokio::time::sleep(heartbeat) => vec![Bytes::from_static(b":\n\n")],
                    () = drain.draining() => return None,
                };
                Some((futures_util::stream::iter(pieces), (watcher, handle, permit)))
            }
        });
    Ok(events(updates.flatten()))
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
        assert_eq!(parse("wait=30s&index=7").unwrap(), Query { index: Some(7), wait });
        assert_eq!(parse("wait=2h").unwrap().wait, Duration::from_secs(60));
        assert_eq!(Query::parse(None, wait).unwrap(), Query::default());
        for bad in ["index=x", "wait=5", "wiat=5s"] {
            assert_eq!(parse(bad).unwrap_err().status, 400, "{bad}");
        }
    }
}
