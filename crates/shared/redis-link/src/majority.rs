//! Asks whether most Sentinels name a server as the master.
//!
//! A master that is cut off does not know that it has been replaced, and goes on taking writes. Any two majorities
//! share a Sentinel, so once one names the successor, none names the old master.

use std::collections::HashMap;
use std::time::Duration;

use redis::{Cmd, FromRedisValue};
use tokio::task::JoinSet;

use crate::connect::ask_sentinel;
use crate::{DialError, RedisUrl};

type Address = (String, u16);

/// All Sentinels that watch one master.
#[derive(Clone, Debug)]
pub struct Majority {
    url: RedisUrl,
    name: String,
    voters: Vec<Address>,
    timeout: Duration,
}

impl Majority {
    /// Finds the Sentinels; `None` if the address has none. `timeout` bounds each question.
    ///
    /// # Errors
    /// When no Sentinel of the address says which others there are.
    pub async fn find(url: &RedisUrl, timeout: Duration) -> Result<Option<Self>, DialError> {
        let Some(name) = &url.sentinel else { return Ok(None) };
        let listed = Self { url: url.clone(), name: name.clone(), voters: url.hosts.clone(), timeout };

        let mut responses = listed.ask_all::<Vec<HashMap<String, String>>>("sentinels");
        let mut reasons = Vec::new();
        while let Some(Ok(((host, port), response))) = responses.join_next().await {
            match response {
                Ok(peers) => {
                    let known = peers.iter().filter_map(address_of).chain([(host, port)]).collect();
                    return Ok(Some(Self { voters: voters(&url.hosts, known), ..listed }));
                }
                Err(what) => reasons.push(format!("{host}:{port}: {what}")),
            }
        }
        Err(DialError { what: format!("asking the Sentinels for each other: {}", reasons.join("; ")) })
    }

    /// Returns as soon as most Sentinels have named this master.
    ///
    /// # Errors
    /// What the others said.
    pub async fn confirm(&self, master: &Address) -> Result<(), DialError> {
        let mut responses = self.ask_all::<Option<Address>>("get-master-addr-by-name");
        let mut reasons = Vec::new();
        let mut votes = 0;

        while let Some(Ok(((host, port), response))) = responses.join_next().await {
            match response {
                Ok(Some(named)) if named == *master => votes += 1,
                Ok(Some((other, other_port))) => {
                    reasons.push(format!("{host}:{port} names {other}:{other_port}"))
                }
                Ok(None) => reasons.push(format!("{host}:{port} does not know the master {:?}", self.name)),
                Err(what) => reasons.push(format!("{host}:{port}: {what}")),
            }

            if votes * 2 > self.voters.len() {
                return Ok(());
            }
            if reasons.len() * 2 >= self.voters.len() {
                break;
            }
        }

        let (host, port) = master;
        let what = format!(
            "no majority of the {} Sentinels names {host}:{port} as the master ({}); check that this host reaches \
             them, and list all of them in the address",
            self.voters.len(),
            reasons.join(", ")
        );
        Err(DialError { what })
    }

    fn ask_all<T>(&self, subcommand: &str) -> JoinSet<(Address, Result<T, String>)>
    where
        T: FromRedisValue + Send + 'static,
    {
        let mut question = Cmd::new();
        question.arg(&["SENTINEL", subcommand, &self.name]);

        let ask = |(host, port): Address| {
            let url = self.url.clone();
            let question = question.clone();
            let timeout = self.timeout;
            async move {
                let asked = ask_sentinel(&url, &host, port, &question, timeout).await;
                ((host, port), asked.map(|(response, _)| response))
            }
        };
        self.voters.iter().cloned().map(ask).collect()
    }
}

fn address_of(sentinel: &HashMap<String, String>) -> Option<Address> {
    Some((sentinel.get("ip")?.clone(), sentinel.get("port")?.parse().ok()?))
}

/// The listed addresses are preferred, because those that the Sentinels announce may be behind NAT. But a majority of
/// only some Sentinels proves nothing.
fn voters(listed: &[Address], known: Vec<Address>) -> Vec<Address> {
    if listed.len() >= known.len() { listed.to_vec() } else { known }
}
