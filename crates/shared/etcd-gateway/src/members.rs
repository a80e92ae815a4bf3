//! The voting members of the cluster, and which of them take part in it now.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;

use crate::client::Etcd;
use crate::error::EtcdError;
use crate::wire::{Header, encoded, number};

/// Limits the advertised addresses that are tried. A cluster has seven members at most, as a rule.
const MOST_ADVERTISED: usize = 32;

/// A voting member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its name, or its id if it has never started.
    pub name: String,
    /// The host at which the other members reach it.
    pub host: String,
    /// It has answered a read that needs the quorum.
    pub is_healthy: bool,
    /// One of the configured endpoints has its host.
    pub is_endpoint: bool,
}

#[derive(Deserialize)]
pub(crate) struct List {
    #[serde(default)]
    header: Header,
    #[serde(default)]
    pub(crate) members: Vec<Listed>,
}

#[derive(Deserialize)]
pub(crate) struct Listed {
    #[serde(rename = "ID", deserialize_with = "number")]
    pub(crate) id: u64,
    #[serde(default)]
    pub(crate) name: String,
    #[serde(rename = "peerURLs", default)]
    pub(crate) peer_urls: Vec<String>,
    #[serde(rename = "clientURLs", default)]
    pub(crate) client_urls: Vec<String>,
    #[serde(rename = "isLearner", default)]
    pub(crate) is_learner: bool,
}

#[derive(Deserialize)]
struct Read {
    #[serde(default)]
    header: Header,
}

impl Etcd {
    /// Lists the voting members, and reads `key` through each of them. Any key that may be read will do.
    ///
    /// # Errors
    /// [`EtcdError`], if no endpoint gives the list.
    pub async fn members(&self, key: &[u8]) -> Result<Vec<Member>, EtcdError> {
        let (list, _) = self.call::<List>("listing members", "/v3/cluster/member/list", &json!({})).await?;
        let healthy = self.healthy_members(&list, key).await;
        let endpoint_hosts: Vec<_> = self.endpoints().iter().filter_map(|url| host_of(url)).collect();

        let voters = list.members.into_iter().filter(|member| !member.is_learner);
        let describe = |member: Listed| {
            let mut hosts = member.peer_urls.iter().chain(&member.client_urls).filter_map(|url| host_of(url));
            Member {
                host: hosts.clone().next().unwrap_or_default(),
                is_endpoint: hosts.any(|host| endpoint_hosts.contains(&host)),
                is_healthy: healthy.contains(&member.id),
                name: if member.name.is_empty() { format!("{:x}", member.id) } else { member.name },
            }
        };
        Ok(voters.map(describe).collect())
    }

    /// The configured endpoints may leave members out, and a member may advertise an address that means another
    /// one here, such as localhost. So both kinds are tried, and each response says whose it is.
    async fn healthy_members(&self, list: &List, key: &[u8]) -> BTreeSet<u64> {
        let advertised = list.members.iter().flat_map(|member| &member.client_urls).take(MOST_ADVERTISED);
        let urls: BTreeSet<_> = self.endpoints().iter().chain(advertised).collect();

        let mut reads = JoinSet::new();
        for etcd in urls.into_iter().filter_map(|url| self.only_at(url)) {
            let body = json!({ "key": encoded(key), "count_only": true });
            reads.spawn(async move { etcd.call::<Read>("reading keys", "/v3/kv/range", &body).await });
        }

        let mut healthy = BTreeSet::new();
        while !list.members.iter().all(|member| member.is_learner || healthy.contains(&member.id))
            && let Some(read) = reads.join_next().await
        {
            if let Ok(Ok((Read { header }, _))) = read
                && header.cluster == list.header.cluster
            {
                healthy.insert(header.member);
            }
        }
        healthy
    }
}

pub(crate) fn host_of(url: &str) -> Option<String> {
    Some(url.parse::<http::Uri>().ok()?.host()?.to_owned())
}
