//! etcd, through its gateway.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use etcd_gateway::{EtcdUrl, Limits, Seat};
use managed_service::Tool;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::host::Etcd;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const LARGEST_RESPONSE: usize = 1 << 20;
/// The first with learners, and with `/v3` in its gateway.
const FIRST_VERSION: (u32, u32) = (3, 4);
const ADVISED_VERSION: (u32, u32) = (3, 5);

pub(super) struct Gateway(pub(super) Handle);

fn client(url: &str, timeout: Duration) -> anyhow::Result<etcd_gateway::Etcd> {
    let limits = Limits { connect: timeout, body: LARGEST_RESPONSE };
    Ok(etcd_gateway::Etcd::new(EtcdUrl::parse(url, "")?.config(timeout, limits))?)
}

impl Etcd for Gateway {
    fn program(&self, of_group: Option<&str>) -> anyhow::Result<PathBuf> {
        let needed = of_group.and_then(major_and_minor).unwrap_or(FIRST_VERSION);
        let from_its_makers = format!(
            "copy the program from etcd's own release archive of {} to /usr/local/bin/etcd",
            in_words(needed.max(ADVISED_VERSION))
        );

        let mut candidates = ["/usr/local/bin/etcd", "/usr/bin/etcd"].into_iter().map(PathBuf::from);
        let program = candidates.find(|path| path.is_file()).with_context(|| {
            format!("etcd is not installed: run `apt install etcd-server`, or {from_its_makers}")
        })?;

        // One that does not tell, as on an architecture that it does not support, gets its chance.
        let printed = Tool::new(&program.to_string_lossy()).with(["--version"]).output().unwrap_or_default();
        if let Some(own) = version_in(&printed) {
            ensure!(
                own >= needed,
                "{} is etcd {}, and the group needs {} or later: {from_its_makers}",
                program.display(),
                in_words(own),
                in_words(needed)
            );
        }
        Ok(program)
    }

    fn version(&self, url: &str) -> anyhow::Result<String> {
        self.0.block_on(async { Ok(client(url, REQUEST_TIMEOUT)?.cluster_version().await?) })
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

fn version_in(printed: &str) -> Option<(u32, u32)> {
    major_and_minor(printed.lines().find_map(|line| line.strip_prefix("etcd Version: "))?)
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn in_words((major, minor): (u32, u32)) -> String {
    format!("{major}.{minor}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_that_of_etcd_and_not_of_go() {
        assert_eq!(
            version_in("etcd Version: 3.3.25\nGit SHA: Not provided\nGo Version: go1.18.1\n"),
            Some((3, 3))
        );
        assert_eq!(version_in("a warning\netcd Version: 3.10.0-rc.1\n"), Some((3, 10)));
        assert_eq!(version_in("Go Version: go1.18.1\n"), None);
    }
}
