//! etcd, through its gateway.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use etcd_gateway::{EtcdUrl, Limits, Seat};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::host::Etcd;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const LARGEST_RESPONSE: usize = 1 << 20;

pub(super) struct Gateway(pub(super) Handle);

fn client(url: &str, timeout: Duration) -> anyhow::Result<etcd_gateway::Etcd> {
    let limits = Limits { connect: timeout, body: LARGEST_RESPONSE };
    Ok(etcd_gateway::Etcd::new(EtcdUrl::parse(url, "")?.config(timeout, limits))?)
}

impl Etcd for Gateway {
    fn program(&self) -> anyhow::Result<PathBuf> {
        let mut candidates = ["/usr/local/bin/etcd", "/usr/bin/etcd"].into_iter().map(PathBuf::from);
        candidates
            .find(|path| path.is_file())
            .context("etcd is not installed: run `apt install etcd-server`, or the like")
    }

    fn first_working(&self, urls: &[String]) -> Option<String> {
        let read = async |url: String| {
            client(&url, PROBE_TIMEOUT)?.get(b"health").await?;
            anyhow::Ok(url)
        };

        self.0.block_on(async {
            let mut reads: JoinSet<_> = urls.iter().cloned().map(read).collect();
            loop {
                if let Ok(Ok(url)) = reads.join_next().await? {
                    return Some(url);
                }
            }
        })
    }

    fn seats(&self, url: &str) -> anyhow::Result<Vec<Seat>> {
        self.0.block_on(async { Ok(client(url, REQUEST_TIMEOUT)?.seats().await?) })
    }

    fn add_learner(&self, url: &str, peer_url: &str) -> anyhow::Result<()> {
        self.0.block_on(async { Ok(client(url, REQUEST_TIMEOUT)?.add_learner(peer_url).await?) })
    }

    fn promote(&self, url: &str, seat: u64) -> anyhow::Result<()> {
        self.0.block_on(async { Ok(client(url, REQUEST_TIMEOUT)?.promote(seat).await?) })
    }

    fn remove_seat(&self, url: &str, seat: u64) -> anyhow::Result<()> {
        self.0.block_on(async { Ok(client(url, REQUEST_TIMEOUT)?.remove_member(seat).await?) })
    }
}
