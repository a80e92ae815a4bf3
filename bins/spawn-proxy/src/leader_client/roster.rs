//! The proxies that the leader has heard from.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::message::Report;

/// A proxy that has missed four reports counts as gone.
const SILENCE: Duration = Duration::from_secs(2);
const FORGET_AFTER: Duration = Duration::from_secs(600);
const MAX_PROXIES: usize = 256;

/// The last report of each proxy.
pub struct Roster {
    own_number: u32,
    /// By name and number: when it came, and how many nodes that proxy reached.
    heard: Mutex<BTreeMap<(String, u32), (Instant, usize)>>,
}

/// One proxy.
pub struct Proxy {
    /// Its host, and the port of its API.
    pub name: String,
    /// Whether it is this one.
    pub is_own: bool,
    /// How many nodes it reaches, or for how long it has been silent.
    pub reach: Result<usize, Duration>,
}

impl Default for Roster {
    fn default() -> Self {
        Self { own_number: rand::random(), heard: Mutex::default() }
    }
}

impl Roster {
    /// The number and the name of this proxy.
    pub fn own(&self, api_url: &str) -> (u32, String) {
        (self.own_number, name(api_url))
    }

    /// Takes a report.
    pub fn note(&self, Report { from: (number, name), reach, .. }: &Report) {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        // A proxy that was restarted replaces its earlier self. Two that are alive may have one name.
        heard.retain(|(known, _), (at, _)| at.elapsed() < if known == name { SILENCE } else { FORGET_AFTER });
        if heard.len() == MAX_PROXIES {
            heard.retain(|_, (at, _)| at.elapsed() < SILENCE);
        }
        heard.insert((name.clone(), *number), (Instant::now(), *reach));
    }

    /// By name.
    pub fn proxies(&self) -> Vec<Proxy> {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let proxy = |((name, number), (at, reach)): (&(String, u32), &(Instant, usize))| Proxy {
            name: name.clone(),
            is_own: *number == self.own_number,
            reach: if at.elapsed() < SILENCE { Ok(*reach) } else { Err(at.elapsed()) },
        };
        heard.iter().map(proxy).collect()
    }
}

/// What people call the proxy with this API.
pub fn name(api_url: &str) -> String {
    let address = api_url.split_once("://").map_or(api_url, |(_, address)| address);
    match address.strip_prefix("127.0.0.1:") {
        Some(port) => format!("{}:{port}", rustix::system::uname().nodename().to_string_lossy()),
        None => address.to_owned(),
    }
}
