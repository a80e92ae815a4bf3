//! Read options, and the freshness of results.

use std::time::{Duration, SystemTime};

use http_fetch::Response;

/// Which servers may answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The leader, without confirming its leadership. In rare cases a deposed leader answers.
    #[default]
    Default,
    /// The leader, after a majority has confirmed it.
    Consistent,
    /// Any server, however far behind: the reply says how far.
    Stale,
}

/// Options of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// Which servers may answer.
    pub consistency: Consistency,
    /// Block until the index exceeds this one, or for this long.
    pub wait: Option<(u64, Duration)>,
}

impl Query {
    /// A consistent, non-blocking read.
    pub fn consistent() -> Self {
        Self { consistency: Consistency::Consistent, wait: None }
    }

    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = match self.consistency {
            Consistency::Default => Vec::new(),
            Consistency::Consistent => vec![("consistent", String::new())],
            Consistency::Stale => vec![("stale", String::new())],
        };
        if let Some((index, wait)) = self.wait {
            parameters.push(("index", index.to_string()));
            parameters.push(("wait", millis(wait)));
        }
        parameters
    }

    /// How much longer than usual the response may take: Consul adds up to a sixteenth of the wait.
    pub(crate) fn extra(&self) -> Duration {
        self.wait.map_or(Duration::ZERO, |(_, wait)| wait + wait / 16)
    }
}

/// The result of a read, with its freshness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply<T> {
    /// The result.
    pub value: T,
    /// The index for the next blocking query; zero if the server sent none.
    pub index: u64,
    /// The answering server knew a leader.
    pub known_leader: bool,
    /// ACLs filtered out some results. Reported since Consul 1.11.
    pub hidden: bool,
    /// How long ago the answering server last heard from the leader; zero when it is the leader.
    pub last_contact: Duration,
    /// The answering agent's clock, to the second.
    pub date: Option<SystemTime>,
}

impl<T> Reply<T> {
    /// Whether a newer state may exist that this reply does not show. A stale empty list must not be trusted.
    pub fn is_stale(&self) -> bool {
        !self.known_leader || !self.last_contact.is_zero()
    }

    pub(crate) fn of(response: &Response, value: T) -> Self {
        let number = |name: &str| response.header(name).and_then(|text| text.parse::<u64>().ok());
        Self {
            value,
            index: number("x-consul-index").unwrap_or(0),
            hidden: response.header("x-consul-results-filtered-by-acls") == Some("true"),
            known_leader: response.header("x-consul-knownleader").is_none_or(|text| text == "true"),
            last_contact: Duration::from_millis(number("x-consul-lastcontact").unwrap_or(0)),
            date: response.date(),
        }
    }
}

/// Formats a duration for Consul.
pub(crate) fn millis(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}
