//! `doctor PEER`: diagnoses the connection between this node and a peer.

use std::io::Write;
use std::time::Duration;

use anyhow::Context;
use cluster::{Finding, Node, Verdict, probe};
use daemon::Failure;
use terminal_text::{printable, word};

use crate::config::NodeConfig;
use crate::members::Store;

/// Dials the peer once with each secret, and reports the outcome. Does not disturb a running node of the same
/// name.
///
/// # Errors
/// When the peer is not configured, or no attempt succeeded.
pub fn run(config: &NodeConfig, peer: &str, to: &mut impl Write) -> anyhow::Result<()> {
    let members = Store::read(&config.data_dir, &config.name)?.members(&config.members());
    let node = members.peers.iter().find(|node| *node.name == *peer).ok_or_else(|| {
        Failure::usage(format!("no peer {peer} is configured: give --peer {}=tcp://HOST:9654", word(peer)))
    })?;
    let runtime = threads::runtime(1)?;
    let within = config.tunables.cluster.connect_timeout;
    let findings = runtime.block_on(probe(&config.name, &config.identity(), node, within));
    runtime.shutdown_timeout(Duration::from_secs(1));
    let findings = findings?;
    let said = "writing to standard output";
    writeln!(to, "{} -> {} at {}", config.name, node.name, node.addr).context(said)?;
    for finding in &findings {
        writeln!(to, "{}", printable(&line(config, node, finding))).context(said)?;
    }
    to.flush().context(said)?;
    if findings.iter().any(|finding| finding.verdict == Verdict::Ok) {
        return Ok(());
    }
    Err(Failure::running(format!("{peer}: {}", advice(config, node, &findings))).into())
}

fn line(config: &NodeConfig, node: &Node, finding: &Finding) -> String {
    let Finding { secret, own_key, peer_key, verdict } = finding;
    let with = if config.key.is_some() && (node.key.is_some() || config.keyring.is_none()) {
        "own key".to_owned()
    } else {
        format!("secret {secret}")
    };
    format!("{with}: our key {own_key}, expected peer key {peer_key}: {verdict}")
}

/// What to do about the findings, and on which node.
fn advice(config: &NodeConfig, node: &Node, findings: &[Finding]) -> String {
    let (own, peer) = (&config.name, &node.name);
    let any = |verdict: &Verdict| findings.iter().any(|finding| finding.verdict == *verdict);
    if any(&Verdict::NotConfiguredThere) {
        return format!(
            "{peer} has our secret but does not know {own}: add {own} as a peer there, with its public key \
             if it uses --key-file"
        );
    }
    if any(&Verdict::OtherKeyThere) {
        return match node.key {
            Some(_) => format!(
                "the key of {peer} differs from the one configured here: compare it with `cluster-node \
                 keygen --public-of` there, and check that {peer} is the node listening on {}",
                node.addr
            ),
            None => format!(
                "{peer} has none of our secrets (or {} is another node, or has a key of its own): compare the secret files of {own} and {peer}",
                node.addr
            ),
        };
    }
    match findings.first().map(|finding| &finding.verdict) {
        Some(Verdict::NoNode) => format!("the program listening on {} is not a cluster-node", node.addr),
        Some(Verdict::Silent) => {
            format!(
                "{} accepts connections but does not respond: the node hangs, another program listens \
                 there, or a firewall drops the traffic",
                node.addr
            )
        }
        Some(Verdict::Unreachable(why)) => format!("cannot be reached on {}: {why}", node.addr),
        _ => "no secret or key to connect with".to_owned(),
    }
}
