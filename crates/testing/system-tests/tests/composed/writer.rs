//! A client that keeps writing new keys through the proxy, and never repeats a write.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use testkit::eventually;
use testkit::http::ask;
use tokio::task::JoinHandle;

use crate::stage::SOON;

const PAUSE: Duration = Duration::from_millis(50);

/// It writes until it is dropped.
pub(crate) struct Writer {
    acknowledged: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Writer {
    pub(crate) fn start(proxy: SocketAddr) -> Self {
        let acknowledged = Arc::default();
        let task = tokio::spawn(write(proxy, Arc::clone(&acknowledged)));

        Self { acknowledged, task }
    }

    /// Waits until one more write is acknowledged. Returns the keys of all acknowledged writes.
    pub(crate) async fn after_one_more(&self) -> Vec<String> {
        let count = self.acknowledged.lock().unwrap().len();

        eventually("a write to be acknowledged", SOON, async || {
            let keys = self.acknowledged.lock().unwrap();
            (keys.len() > count).then(|| keys.clone())
        })
        .await
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn write(proxy: SocketAddr, acknowledged: Arc<Mutex<Vec<String>>>) {
    for number in 0..u64::MAX {
        let key = format!("written-{number}");
        let response = ask("PUT", &format!("/kv/{key}")).body("value").try_of(proxy).await;

        if response.is_ok_and(|response| (200..300).contains(&response.status)) {
            acknowledged.lock().unwrap().push(key);
        }
        tokio::time::sleep(PAUSE).await;
    }
}
