//! The rows of the proxies and of Redis in `/status`.

use crate::leader_client::roster::{self, Proxy};
use crate::leader_client::{Leader, LeaderClient};
use crate::state::Shared;
use crate::status_report::Part;

/// The servers and Sentinels of the log.
#[derive(Default)]
pub(super) struct Redis {
    pub(super) rows: Vec<Part>,
    /// Why they cannot spare a machine.
    pub(super) obstacle: Option<String>,
}

pub(super) fn why_no_leader(peers: &LeaderClient) -> String {
    match &*peers.leader.borrow() {
        Leader::Missing { why, .. } => why.clone(),
        Leader::At(_) => "a proxy has just begun to lead".to_owned(),
    }
}

pub(super) fn rows(shared: &Shared, peers: Option<&LeaderClient>, missing_leader: Option<&str>) -> Vec<Part> {
    let own_name = roster::name(&shared.api_url);
    let Some(peers) = peers else { return vec![Part::new("proxy", own_name, true, "alone", String::new())] };
    if let Some(why) = missing_leader {
        return vec![Part::new("proxy", own_name, false, "waiting", why.to_owned())];
    }

    let table = shared.table.load();
    let nodes_up =
        table.entries().iter().filter(|entry| entry.node.active && entry.node_state.is_healthy()).count();
    peers.roster.proxies().into_iter().map(|proxy| row_of_proxy(&proxy, nodes_up)).collect()
}

fn row_of_proxy(proxy: &Proxy, nodes_up: usize) -> Part {
    let row = |ok, state, summary| Part::new("proxy", &proxy.name, ok, state, summary);

    match proxy.reach {
        Err(silence) => row(false, "silent", format!("it has not reported for {} s", silence.as_secs())),
        Ok(_) if proxy.is_own => row(true, "leader", String::new()),
        Ok(reach) if reach < nodes_up => {
            row(false, "cut-off", format!("it reaches {reach} of {nodes_up} nodes"))
        }
        Ok(_) => row(true, "follower", String::new()),
    }
}

pub(super) async fn redis(peers: Option<&LeaderClient>) -> Redis {
    let Some(peers) = peers else { return Redis::default() };
    let redundancy = match peers.redis.load_full() {
        Some(redis) => redis.redundancy().await.map_err(|error| error.to_string()),
        None => Err("this proxy is not connected".to_owned()),
    };
    let redundancy = match redundancy {
        Ok(redundancy) => redundancy,
        Err(why) => {
            let rows = vec![Part::new("redis", "-", false, "unreachable", why)];
            return Redis { rows, obstacle: Some("Redis does not respond".to_owned()) };
        }
    };

    let rows = redundancy.members.into_iter().map(|member| {
        let ok = member.problem.is_none();
        let kind = if member.role == "sentinel" { "sentinel" } else { "redis" };
        let state = match member.role {
            _ if !ok => "not-ready",
            "sentinel" => "ready",
            role => role,
        };
        Part::new(kind, member.address, ok, state, member.problem.unwrap_or_default())
    });
    Redis { rows: rows.collect(), obstacle: redundancy.obstacle }
}
