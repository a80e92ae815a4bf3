//! Builds the typed configuration from the settings, and reports all problems at once.

mod health;
mod moved_nodes;
mod nodes;
mod rules;
mod verify;
mod wrapper;

use std::net::IpAddr;

use argon2::Params;
use common::Backoff;
use common::node::NodeId;
use daemon::http::{Limits, LocalUsers, Token, origin_problem};
use daemon::settings::{Address, Config as DaemonConfig, Problems, Values, key};
use daemon::state_path;
use update_log::{Durability, RedisOptions};

use super::data_dir;
use crate::auth::AuthConfig;
use crate::config::tls::ListenersTls;
use crate::config::tls::upstream::UpstreamTls;
use crate::config::trace::NewTrace;
use crate::config::{
    Ack, CloneConfig, Config, DeliveryPolicy, LogConfig, LogLocation, Mode, QueryMode, ReloadableConfig,
    TranslateConfig, WhenFull, WritesConfig,
};
use crate::sequencer::delivery::retry::FIRST_PAUSE;

impl DaemonConfig for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let nodes = nodes::nodes(values, problems);
        let moved_nodes = moved_nodes::moved_nodes(values, problems);
        let reloadable = reloadable(values, problems);
        let log_location = log_location(values, problems);
        if let Some(reloadable) = &reloadable {
            check_combination(values, reloadable, problems);
            warn_if_turns_end(values, reloadable, log_location.as_ref(), problems);
        }
        let wrapper = wrapper::wrapper(values, problems);
        let api_token = token(values, problems);
        let auth = AuthConfig::from_values(values, problems);
        let passwd = passwd_cost(values, problems);
        let (tls, upstream_tls) =
            (ListenersTls::of(values, problems), UpstreamTls::from_values(values, problems));
        let (port, api_port): (u16, u16) =
            (values.opt_integer(key!("port"))?, values.opt_integer(key!("api.port"))?);
        if port == api_port
            && port != 0
            && values.opt_text(key!("host"))? == values.opt_text(key!("api.host"))?
        {
            problems.report(
                values,
                key!("api.port"),
                format!("port {port} is already the proxy's port: choose another for the API"),
            );
        }
        let host = values.opt_text(key!("host"))?;
        for node in nodes.iter().flatten().filter(|node| is_listener(&node.id, &host, port)) {
            let message = format!("node {} is this proxy itself: use your service's address", node.id);
            problems.report(values, key!("nodes"), message);
        }
        let cors_origin = values.opt_text(key!("api.cors-origin"));
        if let Some(why) = cors_origin.as_deref().and_then(origin_problem) {
            problems.warn(values, key!("api.cors-origin"), why);
        }
        Some(Self {
            proxy_address: Address::new(&host, port).to_string(),
            api_address: Address::new(&values.opt_text(key!("api.host"))?, api_port).to_string(),
            data_dir: data_dir::choose(values)?,
            log: LogConfig {
                max_pending_bytes: values
                    .opt_size(key!("max-pending-bytes"))
                    .unwrap_or_else(|| most_pending(log_location.as_ref())),
                remember: values.opt_duration(key!("updates.remember"))?,
                max_keys: values.opt_integer(key!("max-keys"))?,
                retain: values.opt_duration(key!("updates.retain"))?,
                retain_bytes: values.opt_size(key!("updates.retain-bytes"))?,
            },
            log_location: log_location?,
            limits: Limits::from_values(values)?,
            workers: values.opt_integer(key!("workers")).unwrap_or_else(processors),
            insecure_api: values.switch(key!("api.insecure")),
            local_users: LocalUsers::from_values(values),
            api_token: api_token?,
            auth: auth?,
            passwd: passwd?,
            wrapper,
            cors_origin,
            tls: tls?,
            upstream_tls: upstream_tls?.into(),
            nodes: nodes?,
            moved_nodes: moved_nodes?,
            reloadable: reloadable?,
        })
    }

    fn check(values: &Values, problems: &mut Problems) {
        let config = Self::from_values(values, &mut Problems::default());
        let Some(config) = config.filter(|_| values.knows(key!("data-dir"))) else { return };

        if let Err(refusal) = data_dir::check_no_log_is_left_behind(values, &config) {
            problems.report_combination(values, key!("data-dir"), refusal.to_string());
        }
    }
}

/// Nodes [take turns](crate::sequencer::delivery) only while all writes have one order.
fn warn_if_turns_end(
    values: &Values,
    config: &ReloadableConfig,
    log: Option<&LogLocation>,
    problems: &mut Problems,
) {
    let would_take_turns = config.mode == Mode::Primary && matches!(log, Some(LogLocation::Redis(_)));
    let is_wrapped = values.is_set(key!("nodes-secret-file"));
    if would_take_turns && !is_wrapped && config.writes.ordering_rules.has_separate_orders() {
        let message = "with any row of updates.order, the nodes no longer take turns at writes, so the loss of the leader can \
                       leave all of them in doubt: run the nodes under `spawn-proxy beside`, or remove the rows";
        problems.warn(values, key!("updates.order"), message);
    }
}

/// Whether the node's address is that of a listener on `host` and `port`. Finds only the obvious cases.
fn is_listener(node: &NodeId, host: &str, port: u16) -> bool {
    let ip = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>();
    let local = || node.host() == "localhost" || ip(node.host()).is_ok_and(|ip| ip.is_loopback());
    node.port() == port && (node.host() == host || ip(host).is_ok_and(|ip| ip.is_unspecified()) && local())
}

/// The cost of the hashes that `passwd` makes; the default cost for other subcommands.
fn passwd_cost(values: &Values, problems: &mut Problems) -> Option<Params> {
    if !values.knows(key!("passwd.memory")) {
        return Some(Params::DEFAULT);
    }
    let kib = u32::try_from(values.opt_size(key!("passwd.memory"))? / 1024).unwrap_or(u32::MAX);
    let made = Params::new(kib, values.opt_integer(key!("passwd.passes"))?, 1, None);
    made.map_err(|error| problems.report(values, key!("passwd.memory"), error.to_string())).ok()
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn reloadable(values: &Values, problems: &mut Problems) -> Option<ReloadableConfig> {
    let (rules, translate) = (rules::rules(values, problems), translate(values, problems));
    let health = health::health(values, problems);
    let safe_reads = rules::request_rules(values, key!("reads.safe"), problems);
    let compared_bodies = rules::compared_bodies(values, problems);
    let verify = verify::verify(values, problems);
    Some(ReloadableConfig {
        mode: if values.opt_choice(key!("mode"))? == "primary" { Mode::Primary } else { Mode::Broadcast },
        strong_reads: values.opt_choice(key!("reads.consistency"))? == "strong",
        takes_out: values.opt_choice(key!("updates.on-divergence"))? == "out-of-sync",
        trusts_new_nodes: values.switch(key!("trust-new-nodes")),
        has_wrappers: values.is_set(key!("nodes-secret-file")),
        expected_nodes: values.opt_integer(key!("expected-nodes")),
        compared_bodies: compared_bodies?,
        safe_reads: safe_reads?,
        compared: replication::ComparedFields {
            added: values.texts(key!("updates.compare-fields")),
            ignored: values.texts(key!("updates.ignore-fields")),
        },
        translate: translate?,
        max_answer_spool: values.opt_size(key!("max-answer-spool"))?,
        query_mode: QueryMode {
            round_robin: values.switch(key!("query-mode.round-robin")),
            by_priority: values.switch(key!("query-mode.by-priority")),
        },
        health: health?,
        rules: rules?,
        timeout: values.opt_duration(key!("timeout"))?,
        drain_timeout: values.opt_duration(key!("drain-timeout"))?,
        body_timeout: values.opt_duration(key!("body-timeout"))?,
        max_body: values.opt_size(key!("max-body"))?,
        max_buffer: values.opt_size(key!("max-buffer"))?,
        max_lag: values.opt_duration(key!("reads.max-lag"))?,
        host_of_node: values.opt_choice(key!("reads.host"))? == "node",
        traceparent: match values.opt_choice(key!("traceparent"))?.as_ref() {
            "sampled" => NewTrace::Sampled,
            "unsampled" => NewTrace::Unsampled,
            _ => NewTrace::None,
        },
        verify: verify?,
        writes: writes(values, problems)?,
        clone: CloneConfig {
            command: values.opt_text(key!("clone-command")).filter(|command| !command.trim().is_empty()),
            heals: values.switch(key!("heal")),
            timeout: values.opt_duration(key!("clone-timeout"))?,
        },
    })
}

fn translate(values: &Values, problems: &mut Problems) -> Option<TranslateConfig> {
    Some(TranslateConfig {
        stored: rules::request_rules(values, key!("translate.stored"), problems)?,
        selection: translate::Selection {
            fields: values.texts(key!("translate.fields")),
            ignored_fields: values.texts(key!("updates.ignore-fields")),
            ignored_cookies: values.texts(key!("translate.ignore-cookies")),
            shortest: values.opt_integer(key!("translate.min-length"))?,
        },
        limits: translate::Limits {
            ids: values.opt_integer(key!("translate.max-ids"))?,
            cookies: values.opt_integer(key!("translate.max-cookies"))?,
            age: values.opt_duration(key!("translate.cookie-age"))?.as_secs(),
        },
    })
}

/// Reports settings that would do nothing with the others.
fn check_combination(values: &Values, config: &ReloadableConfig, problems: &mut Problems) {
    let CloneConfig { heals, command, .. } = &config.clone;
    if *heals && command.is_none() {
        problems.report(values, key!("heal"), "needs a clone-command, which copies a node's data");
    }
    if config.mode == Mode::Broadcast && values.is_set(key!("nodes-secret-file")) {
        problems.report(values, key!("mode"), "must be primary for wrapped nodes, which get each write once");
    }
}

fn writes(values: &Values, problems: &mut Problems) -> Option<WritesConfig> {
    Some(WritesConfig {
        ack: match values.opt_choice(key!("updates.ack"))?.as_ref() {
            "queued" => Ack::Queued,
            "quorum" => Ack::Quorum,
            "all" => Ack::All,
            _ => Ack::First,
        },
        ordering_rules: rules::ordering(values, problems)?.into(),
        timeout: values.opt_duration(key!("updates.timeout"))?,
        delivery: DeliveryPolicy {
            concurrency: values.opt_integer(key!("updates.concurrency"))?,
            max_attempts: values.opt_integer(key!("updates.max-attempts"))?,
            backoff: Backoff::new(FIRST_PAUSE, values.opt_duration(key!("updates.retry-max"))?),
        },
        unanimous_answer: values.opt_choice(key!("updates.unanimous-5xx"))? == "answer",
        rejecting_statuses: rejecting_statuses(values, problems),
        when_full: match values.opt_choice(key!("updates.when-full"))?.as_ref() {
            "refuse" => WhenFull::Refuse,
            _ => WhenFull::Park,
        },
        status_url: values
            .opt_text(key!("updates.status-url"))
            .map(|url| url.trim_end_matches('/').to_owned()),
    })
}

fn rejecting_statuses(values: &Values, problems: &mut Problems) -> Vec<u16> {
    let mut statuses = Vec::new();
    for text in values.texts(key!("updates.reject-on")) {
        match text.trim().parse() {
            Ok(status) if replication::is_denial(status) => statuses.push(status),
            _ => {
                let what = format!("has '{text}', but may have only 401, 403, 404 and 405");
                problems.report(values, key!("updates.reject-on"), what);
            }
        }
    }
    statuses
}

fn log_location(values: &Values, problems: &mut Problems) -> Option<LogLocation> {
    let data_dir = data_dir::choose(values);
    let durability = match values.opt_choice(key!("updates.durability"))?.as_ref() {
        "relaxed" => Durability::Relaxed,
        _ => Durability::Strict,
    };
    let takeover = values.opt_duration(key!("updates.takeover"));
    let Some(url) = values.opt_text(key!("log")) else {
        return Some(LogLocation::Files(data_dir?.join("log")));
    };
    if let Some(path) = url.strip_prefix("file:").filter(|path| !path.is_empty()) {
        return Some(LogLocation::Files(state_path::anchor(values, key!("log"), path.as_ref())));
    }
    if !data_dir::is_redis(&url) {
        let what = "is not a log location: write file:DIR, or redis://HOST:PORT/DB?stream=NAME";
        problems.report(values, key!("log"), what);
        return None;
    }
    match RedisOptions::new(&url, data_dir?.join("spool")) {
        Ok(options) => {
            Some(LogLocation::Redis(Box::new(RedisOptions { durability, takeover: takeover?, ..options })))
        }
        Err(error) => {
            problems.report(values, key!("log"), error.to_string());
            None
        }
    }
}

/// The default of `max-pending-bytes`. It is lower in Redis, which keeps the log in memory.
fn most_pending(location: Option<&LogLocation>) -> u64 {
    match location {
        Some(LogLocation::Redis(_)) => 1 << 30,
        _ => 8 << 30,
    }
}

/// `None` when there is a problem; `Some(None)` when no token is required.
#[expect(clippy::option_option, reason = "the outer one says whether the configuration is usable")]
fn token(values: &Values, problems: &mut Problems) -> Option<Option<Token>> {
    let Some(path) = values.opt_path(key!("api.token-file")) else { return Some(None) };
    Token::read(&path).map(Some).map_err(|error| problems.report(values, key!("api.token-file"), error)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_not_the_proxy_itself() {
        let is_listener = |node: &str, host| is_listener(&node.parse().unwrap(), host, 7117);
        for (node, host) in [
            ("127.0.0.1:7117", "0.0.0.0"),
            ("localhost:7117", "::"),
            ("[::1]:7117", "::"),
            ("10.0.0.1:7117", "10.0.0.1"),
        ] {
            assert!(is_listener(node, host), "{node} {host}");
        }
        for (node, host) in [
            ("127.0.0.1:7118", "0.0.0.0"),
            ("10.0.0.1:7117", "0.0.0.0"),
            ("127.0.0.1:7117", "10.0.0.1"),
            ("web:7117", "0.0.0.0"),
        ] {
            assert!(!is_listener(node, host), "{node} {host}");
        }
    }
}
