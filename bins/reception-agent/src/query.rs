//! `list`, `services` and `leader`: one query, printed once.

use std::io::Write;

use anyhow::Context;
use daemon::Failure;
use reception::{Client, Error, Name, Scope, Tag};
use terminal_text::printable;

use crate::{output, tags, unknown_service};

/// A query to the store.
#[derive(Clone, Debug)]
pub enum Query {
    /// The instances of a service that have all of these tags.
    List(Name, Scope, Vec<Tag>),
    /// The names of all services.
    Services,
    /// The leader of an election.
    Leader(Name),
}

/// Runs the query once and prints the result as JSON or text.
///
/// # Errors
/// When the store does not answer in time, or standard output cannot be written.
pub fn run(client: &Client, query: &Query, as_json: bool, to: &mut impl Write) -> anyhow::Result<()> {
    let runtime = threads::local_runtime()?;
    let answered = runtime.block_on(async {
        let (text, is_empty) = answer(client, query, as_json).await?;
        Ok((text, notes(client, query, is_empty).await))
    });
    // A driver stuck in a blocking call must not delay the output.
    runtime.shutdown_background();
    let (text, notes) = answered.map_err(|error| describe_failure(query, &client.address(), error))?;
    for what in notes {
        // Notes go to stderr, so that stdout carries only the result.
        let _ = writeln!(std::io::stderr(), "reception-agent: {}", printable(&what));
    }
    to.write_all(text.as_bytes()).and_then(|()| to.flush()).context("standard output")
}

/// Explains why instances are missing from the result. Best effort: a failed lookup only drops the note.
async fn notes(client: &Client, query: &Query, is_empty: bool) -> Vec<String> {
    let Query::List(name, scope, tags) = query else { return Vec::new() };
    let left_out = client.left_out(name);
    if left_out.is_some() || !is_empty {
        return Vec::from_iter(left_out);
    }

    let all = client.list_services(name, Scope::All).await.unwrap_or_default();
    let unwell = all.with_tags(tags).instances.len();
    if *scope == Scope::Passing && unwell > 0 {
        return vec![format!("instances of {name} with failing health checks: {unwell}; --all lists them")];
    }
    if !tags.is_empty() && !all.instances.is_empty() {
        return vec![format!("{name} has instances, but none with {}", tags::describe(tags))];
    }

    let names = client.names().await;
    names
        .iter()
        .map(|names| unknown_service::describe(name.as_str(), names.names.iter().map(Name::as_str)))
        .collect()
}

async fn answer(client: &Client, query: &Query, as_json: bool) -> Result<(String, bool), Error> {
    let (json, lines): (_, Vec<String>) = match query {
        Query::List(name, scope, tags) => {
            let view = output::with_tags(output::fresh(client.list_services(name, *scope).await?), tags);
            let lines = view.services().into_iter().map(output::line).collect();
            (output::list(name, &view), lines)
        }
        Query::Services => {
            let view = output::fresh(client.names().await?);
            let lines = view.value.names.iter().map(ToString::to_string).collect();
            (output::names(&view), lines)
        }
        Query::Leader(name) => {
            let leader = client.leader(name).await?;
            let line = leader
                .as_ref()
                .map(|leader| format!("{} token {}", output::line(&leader.service), leader.token));
            (output::leader(name, leader.as_ref()), Vec::from_iter(line))
        }
    };
    let is_empty = lines.is_empty();
    let lines = if as_json { vec![json.to_string()] } else { lines };
    Ok((lines.into_iter().map(|line| format!("{}\n", printable(&line))).collect(), is_empty))
}

/// Advice for a store that cannot be reached.
const CONNECT_ADVICE: &str = "Check that the store is running, or select another with --backend";

/// Builds the error message: query, store, cause and advice.
pub(crate) fn describe_failure(query: &Query, backend: &str, error: Error) -> Failure {
    let subject = match query {
        Query::List(name, ..) => format!("the instances of {name}"),
        Query::Services => "the service names".to_owned(),
        Query::Leader(name) => format!("the leader of {name}"),
    };
    let (cause, advice) = match error {
        Error::Disconnected { what, .. } => (cause(backend, &what), CONNECT_ADVICE),
        Error::Silent { within, .. } => {
            (format!("no response within {within:?}"), "Check that the store is running, or raise --timeout")
        }
        Error::NoServers { .. } => (
            "Exhibitor responded but listed no servers".to_owned(),
            "Check that its ZooKeeper servers are running",
        ),
        Error::BadResponse { what, .. } => {
            (format!("unexpected response ({what})"), "Check the store type and address in --backend")
        }
        // The store's message already says what to do.
        Error::Refused { what, .. } => {
            return Failure::running(format!(
                "cannot read {subject} from {backend}: request rejected: {what}"
            ));
        }
        other => return Failure::running(other.to_string()),
    };
    Failure::running(format!("cannot read {subject} from {backend}: {cause}. {advice}"))
}

/// Strips the store's address, library context and OS error numbers from a message.
fn cause(backend: &str, what: &str) -> String {
    let (_, place) = backend.split_once("://").unwrap_or_default();
    let hosts = place.split('/').next().unwrap_or_default();
    if let Some(rest) = what.strip_prefix(&format!("none of {hosts} ")) {
        return format!("none of its servers {rest}");
    }
    let what = match what.split_once("cannot connect: ") {
        // The innermost reason is the plainest.
        Some((_, chain)) => chain.rsplit(": ").next().unwrap_or(chain),
        None => after_address(what),
    };
    let what = what.split(" (os error ").next().unwrap_or(what);
    let mut letters = what.chars();
    match letters.next() {
        // Lowercase the first letter, unless it starts an acronym.
        Some(first) if letters.clone().next().is_some_and(char::is_lowercase) => {
            first.to_lowercase().chain(letters).collect()
        }
        _ => what.to_owned(),
    }
}

/// The text after `http://HOST:PORT: `, or all of it if there is no such prefix.
fn after_address(what: &str) -> &str {
    let address = ["http://", "https://"].iter().filter_map(|scheme| what.find(scheme)).min();
    let rest = address.and_then(|at| what[at..].split_once(": "));
    rest.map_or(what, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_short_and_without_the_address() {
        let etcd =
            "etcd: reading keys: http://127.0.0.1:1: cannot connect: Connection refused (os error 111)";
        assert_eq!(cause("etcd://127.0.0.1:1", etcd), "connection refused");
        let name = "Consul at http://x:1: reading a key: cannot connect: failed to lookup address information: Name or service not known";
        assert_eq!(cause("consul://x:1", name), "name or service not known");
        let broken = "Consul at http://x:1: reading a key: the answer broke off: HTTP 500";
        assert_eq!(cause("consul://x:1", broken), "reading a key: the answer broke off: HTTP 500");
        let zookeeper = "none of a:1,b:2 gave a session";
        assert_eq!(cause("zk://a:1,b:2/prod", zookeeper), "none of its servers gave a session");
        assert_eq!(
            cause("file:/x", "reading /x: Not a directory (os error 20)"),
            "reading /x: Not a directory"
        );
        assert_eq!(cause("consul://x:1", "HTTP 500"), "HTTP 500");
    }

    #[test]
    fn a_failure_names_the_store_once_and_what_to_do() {
        let (backend, name) = ("etcd://h:1", Name::new("web").unwrap());
        let of = |query: &Query, error| describe_failure(query, backend, error).to_string();
        let store = backend.to_owned();
        let refused = "etcd: x: http://h:1: cannot connect: y: Connection refused (os error 111)".to_owned();
        assert_eq!(
            of(
                &Query::List(name.clone(), Scope::All, Vec::new()),
                Error::Disconnected { backend: store.clone(), what: refused }
            ),
            "cannot read the instances of web from etcd://h:1: connection refused. Check that the store is \
             running, or select another with --backend"
        );
        let within = std::time::Duration::from_secs(2);
        assert_eq!(
            of(&Query::Leader(name), Error::Silent { backend: store.clone(), within }),
            "cannot read the leader of web from etcd://h:1: no response within 2s. Check that the store is \
             running, or raise --timeout"
        );
        let refused = Error::Refused { backend: store, what: "user or password are wrong".to_owned() };
        assert_eq!(
            of(&Query::Services, refused),
            "cannot read the service names from etcd://h:1: request rejected: user or password are wrong"
        );
    }
}
