//! Probes as HTTP: which of a client's headers they keep, and how a node is asked.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use http::Method;
use http_body_util::BodyExt;
use http1::Fields;
use replication::{Fingerprint, Probe, ProbeKind, Seen};
use tokio::time::{Instant, timeout_at};
use translate::Direction;

use crate::config::rules::{Class, path};
use crate::config::{HealthConfig, ReloadableConfig};
use crate::upstream::pool::{NodeAnswer, NodeRequest, Pool};
use crate::upstream::state::NodeState;
use crate::upstream::translation::Translation;

/// Probes in flight to one node. Small services drop connections beyond a backlog of 5.
const AT_A_TIME: usize = 4;
/// Of a larger body, only the state page's is read.
const MAX_BODY: usize = 1024 * 1024;

/// Adds the headers of a client, without those that would keep a GET from getting 200, or make it another method.
pub fn with_fields(mut probe: Probe, fields: &Fields) -> Probe {
    const LEFT_OUT: [&str; 10] = [
        "if",
        "content-",
        "range",
        "trailer",
        "expect",
        "accept-encoding",
        "host",
        "spawn-",
        "x-http-method",
        "x-method",
    ];
    let begins = |name: &[u8], start: &str| {
        name.get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start.as_bytes()))
    };
    probe.host = fields.text("host").map(str::to_owned);
    for (name, value) in fields.iter().filter(|(name, _)| !LEFT_OUT.iter().any(|start| begins(name, start))) {
        [name, b"\n", value, b"\n"].iter().for_each(|part| probe.headers.extend_from_slice(part));
    }
    probe
}

/// The inverse of [`with_fields`].
pub fn fields(probe: &Probe) -> Fields {
    let (mut fields, mut lines) = (Fields::default(), probe.headers.split(|byte| *byte == b'\n'));
    probe.host.iter().for_each(|host| fields.push("host", host));
    while let Some((name, value)) = lines.next().zip(lines.next()) {
        fields.take(name, value);
    }
    fields
}

pub(super) fn state_page(health: &HealthConfig) -> Option<Probe> {
    let mut fields = Fields::default();
    health.host.iter().for_each(|host| fields.push("host", host));
    fields.push("user-agent", "spawn-proxy health check");
    Some(with_fields(Probe::new(ProbeKind::State, health.state_target.as_ref()?, 0), &fields))
}

/// Whether the settings let the proxy send a GET of this target on its own.
pub fn is_allowed(config: &ReloadableConfig, kind: ProbeKind, target: &str) -> bool {
    let is_declared = match kind {
        ProbeKind::State => return true,
        ProbeKind::Made | ProbeKind::Missing => true,
        ProbeKind::Read => is_declared_safe(config, target),
        ProbeKind::Verified => config.verify.share > 0.0,
    };
    is_declared
        && config.verify.covers(path(target))
        && config.rules.classify(&Method::GET, target) == Some(Class::Read)
}

/// Whether `reads.safe` says that a GET of this target has no effect.
pub fn is_declared_safe(config: &ReloadableConfig, target: &str) -> bool {
    config.safe_reads.iter().any(|rule| rule.matches(&Method::GET, target, Class::Read))
}

/// Asks one node for each probe; `None` where there is no answer.
pub async fn ask_all(
    pool: &Pool,
    config: &ReloadableConfig,
    node_state: &Arc<NodeState>,
    probes: &[Probe],
) -> Vec<Option<Seen>> {
    if probes.iter().any(Probe::needs_trial) {
        return try_in_turn(pool, config, node_state, probes).await;
    }

    let answers = stream::iter(probes).map(|probe| ask(pool, config, node_state, probe));
    answers.buffered(AT_A_TIME).collect().await
}

/// Asks twice for each resource that the node has, and stops at the first that is then gone.
async fn try_in_turn(
    pool: &Pool,
    config: &ReloadableConfig,
    node_state: &Arc<NodeState>,
    probes: &[Probe],
) -> Vec<Option<Seen>> {
    let mut answers = Vec::new();
    for probe in probes {
        let mut answer = ask(pool, config, node_state, probe).await;
        if let Some(first) = answer.filter(Seen::exists) {
            answer = ask(pool, config, node_state, probe).await.map(|second| first.followed_by(second));
        }

        answers.push(answer);
        if answer.is_none_or(|seen| seen.is_used_up) {
            break;
        }
    }
    answers
}

async fn ask(
    pool: &Pool,
    config: &ReloadableConfig,
    node_state: &Arc<NodeState>,
    probe: &Probe,
) -> Option<Seen> {
    // The settings may have changed since the probe was taken.
    (node_state.is_usable() && is_allowed(config, probe.kind, &probe.target)).then_some(())?;
    let (is_state, deadline) = (probe.kind == ProbeKind::State, Instant::now() + config.health.timeout);
    let mut request = NodeRequest::get(&*probe.target, fields(probe));
    if config.host_of_node && !is_state || probe.host.is_none() {
        request.fields.set("host", &node_state.header);
    }
    let translation = Translation::new(node_state, &config.translate, &request.method, &request.target);
    translation.request(&mut request);
    let answer = pool.exchange(node_state, request, config.health.timeout).await;
    let NodeAnswer { head, mut body } = answer.inspect_err(|_| node_state.ask_for_check()).ok()?;
    let mut translator = translation.translator(Direction::ToClient, &head.fields);
    let (mut seen, mut whole) = (Seen { status: head.status.as_u16(), ..Seen::default() }, Vec::new());
    while whole.len() <= MAX_BODY {
        let frame = timeout_at(deadline, body.frame()).await.ok()?.transpose().ok()?;
        let data = frame.and_then(|frame| frame.into_data().ok());
        let part =
            translator.as_mut().map(|own| own.next(data.as_deref())).or(data.clone()).unwrap_or_default();
        seen.content = crc32c::crc32c_append(seen.content, &part);
        whole.extend(part.iter().filter(|_| !is_state));
        if data.is_none() {
            let body = (!is_state).then_some(&*whole);
            return Some(Seen { fingerprint: Fingerprint::of(None, body, &config.compared), ..seen });
        }
    }
    Some(seen)
}
