//! With nothing but its list of nodes, the proxy gives no wrong answer, whatever fault comes.
//!
//! A test adds a setting only if that is its subject, or to shorten `--timeout` where it waits for that.

mod crashes;
mod full_disk;
mod generated_ids;
mod new_nodes;
mod probes;
mod repeats;
mod responses;
mod returning_nodes;

use testkit::{Program, eventually};

use crate::copies::in_front_of;
use crate::copies::service::{Data, Service};
use crate::harness::{Proxy, ProxyProcess, SOON};

/// A read that no node may serve gets its 503 after this time, and a difference counts after half of it.
const SHORT_TIMEOUT: [&str; 2] = ["--timeout", "2s"];

async fn start(copies: &[Service]) -> ProxyProcess {
    in_front_of(copies).spawn().await
}

async fn start_with_short_timeout(copies: &[Service]) -> ProxyProcess {
    in_front_of(copies).and(&SHORT_TIMEOUT).spawn().await
}

async fn await_writes(copy: &Service, count: usize) {
    let have_arrived = async || (copy.writes() >= count).then_some(());
    eventually(format!("{count} write(s) to arrive at {}", copy.addr), SOON, have_arrived).await;
}

fn counters(copies: &[Service; 3]) -> [u64; 3] {
    copies.each_ref().map(|copy| copy.data().counter)
}

fn writes(copies: &[Service; 3]) -> [usize; 3] {
    copies.each_ref().map(Service::writes)
}

impl Proxy {
    /// Kills these nodes at once, and waits until the proxy has noticed.
    async fn lose(&self, copies: &[Service]) {
        for copy in copies {
            copy.kill().await;
        }
        for copy in copies {
            self.healthy(copy.addr, false).await;
        }
    }

    /// Starts a node that was lost, with this data, and waits until the proxy has noticed.
    async fn bring_back(&self, copy: &Service, data: Data) {
        copy.set_data(data);
        copy.resume();
        self.healthy(copy.addr, true).await;
    }

    /// Waits until a read succeeds, and returns its body. Meanwhile the proxy may only refuse it.
    async fn read_when_served(&self, target: &str) -> String {
        eventually(format!("a node to serve {target}"), SOON, async || {
            let read = self.get(target).await;
            assert!(matches!(read.status, 200 | 503), "{target}: {} {}", read.status, read.text());
            (read.status == 200).then(|| read.text())
        })
        .await
    }

    async fn counter(&self) -> u64 {
        let body: serde_json::Value = serde_json::from_str(&self.read_when_served("/counter").await).unwrap();
        body["value"].as_u64().unwrap()
    }

    /// Runs a subcommand against this proxy. Returns its exit code and what it has printed.
    async fn command(&self, words: &[&str]) -> (Option<i32>, String) {
        let program = Program::new(env!("CARGO_BIN_EXE_spawn-proxy")).args(words);
        let mut process = program.args(["--api-port", &self.api.port().to_string()]).start();
        let code = process.ended(SOON).await.code();

        (code, [process.stdout(), process.log()].concat().join("\n"))
    }

    /// Waits until `status` offers to declare the node in sync.
    async fn await_offer_of_in_sync(&self, copy: &Service) {
        let offer = format!("node in-sync {}", copy.addr);
        let is_offered = async || self.command(&["status"]).await.1.contains(&offer).then_some(());
        eventually(format!("status to offer `{offer}`"), SOON, is_offered).await;
    }

    async fn declare_in_sync(&self, copy: &Service) {
        let (code, output) = self.command(&["node", "in-sync", &copy.addr.to_string()]).await;
        assert_eq!(code, Some(0), "{output}");
    }
}
