//! A user of the example application, who keeps adding notes and reading them, and never repeats a request.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use testkit::eventually;
use testkit::http::{ask, get};
use tokio::task::JoinHandle;

use crate::stage::SOON;

const PAUSE: Duration = Duration::from_millis(100);

/// The id that each note was given, by its text.
pub(super) type Notes = BTreeMap<String, u64>;

#[derive(Default)]
struct Seen {
    acknowledged: Notes,
    failures: Vec<String>,
}

/// It writes until it is dropped.
pub(super) struct Author {
    proxy: SocketAddr,
    cookie: String,
    seen: Arc<Mutex<Seen>>,
    task: JoinHandle<()>,
}

impl Author {
    pub(super) async fn log_in(proxy: SocketAddr) -> Self {
        assert_eq!(get(proxy, "/notes").await.status, 401);
        let welcome = ask("POST", "/login").body("name=author&password=any").of(proxy).await;
        let cookie = welcome.header("set-cookie").unwrap().split(';').next().unwrap().to_owned();

        let seen = Arc::default();
        let task = tokio::spawn(write(proxy, cookie.clone(), Arc::clone(&seen)));
        Self { proxy, cookie, seen, task }
    }

    /// Waits until one more note is acknowledged, and returns all that were.
    pub(super) async fn after_one_more(&self) -> Notes {
        let count = self.seen.lock().unwrap().acknowledged.len();

        eventually("a note to be acknowledged", SOON, async || {
            let seen = self.seen.lock().unwrap();
            (seen.acknowledged.len() > count).then(|| seen.acknowledged.clone())
        })
        .await
    }

    /// The requests that have failed since the last call.
    pub(super) fn take_failures(&self) -> Vec<String> {
        std::mem::take(&mut self.seen.lock().unwrap().failures)
    }

    /// After a restore, only the notes of the backup count.
    pub(super) fn go_back_to(&self, notes: Notes) {
        self.seen.lock().unwrap().acknowledged = notes;
    }

    /// What the proxy lists, with the session from the start.
    pub(super) async fn listed(&self) -> Vec<(String, u64)> {
        let response = ask("GET", "/notes").header("cookie", &self.cookie).of(self.proxy).await;
        assert_eq!(response.status, 200, "{}", response.text());

        let notes = response.json();
        let notes = notes.as_array().unwrap().iter();
        notes.map(|note| (note["text"].as_str().unwrap().to_owned(), note["id"].as_u64().unwrap())).collect()
    }
}

impl Drop for Author {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn write(proxy: SocketAddr, cookie: String, seen: Arc<Mutex<Seen>>) {
    for number in 0..u64::MAX {
        let text = format!("note-{number}");
        let request = ask("POST", "/notes").header("cookie", &cookie).body(format!("text={text}"));
        let added = request.try_of(proxy).await;
        let read = ask("GET", "/").try_of(proxy).await;

        for (outcome, success) in [(added, 201), (read, 200)] {
            let mut seen = seen.lock().unwrap();
            match outcome {
                Err(error) => seen.failures.push(error.to_string()),
                Ok(response) if response.status != success => seen.failures.push(response.text()),
                Ok(response) => {
                    seen.acknowledged.extend(response.json()["id"].as_u64().map(|id| (text.clone(), id)))
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
