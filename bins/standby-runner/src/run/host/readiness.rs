//! Tells a service that works from one that has only been started.

use managed_service::{Activity, Requests};
use runner::health::HealthCheck;
use tokio::sync::watch;

use crate::port::Port;
use crate::protocol::ServiceState;

/// How far one run of the service has come.
#[derive(Default)]
pub(crate) struct Readiness {
    signs: watch::Sender<Signs>,
    requests: watch::Sender<Requests>,
}

#[derive(Clone, Copy, Default)]
struct Signs {
    /// It has passed its check since its units were last started, or has none.
    has_passed: bool,
    passes: bool,
    listens: bool,
}

impl Readiness {
    /// After a stop or a restart on request, the service has to pass its check anew.
    pub(crate) fn follow(&self, requests: Requests) {
        self.requests.send_replace(requests);
        if self.is_down() {
            self.signs.send_modify(|signs| signs.has_passed = false);
        }
    }

    pub(crate) fn requests(&self) -> watch::Receiver<Requests> {
        self.requests.subscribe()
    }

    pub(crate) fn stopped_units(&self) -> Vec<String> {
        self.requests.borrow().stopped.clone()
    }

    pub(crate) fn is_down(&self) -> bool {
        self.requests.borrow().activity == Activity::Down
    }

    pub(crate) fn checked(&self, passes: bool) {
        let passes = passes && !self.is_down();
        self.signs.send_modify(|signs| {
            signs.has_passed |= passes;
            signs.passes = passes;
        });
    }

    pub(crate) fn listens(&self) {
        self.signs.send_if_modified(|signs| !std::mem::replace(&mut signs.listens, true));
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.signs.borrow().has_passed
    }

    pub(crate) fn has_listened(&self) -> bool {
        self.signs.borrow().listens
    }

    pub(crate) fn state(&self) -> ServiceState {
        match *self.signs.borrow() {
            _ if self.is_down() && !self.stopped_units().is_empty() => ServiceState::Stopped,
            Signs { has_passed: false, .. } => ServiceState::Starting,
            Signs { listens: false, .. } => ServiceState::NotListening,
            Signs { passes: false, .. } => ServiceState::Unhealthy,
            _ => ServiceState::Working,
        }
    }

    /// New clients wait until the check has passed once. The exception is a check that names a public port: it may
    /// come through another machine, where nobody can tell it from a client, and would wait for its own success.
    pub(crate) fn admits_clients(&self, check: Option<&HealthCheck>, ports: &[Port]) -> bool {
        self.has_passed() || !self.is_down() && check.is_some_and(|check| names_public_port(check, ports))
    }

    /// Returns once the service has passed its check and listens.
    pub(crate) async fn until_working(&self) {
        let _ = self.signs.subscribe().wait_for(|signs| signs.has_passed && signs.listens).await;
    }
}

fn names_public_port(check: &HealthCheck, ports: &[Port]) -> bool {
    let text = match check {
        HealthCheck::Command(line) => line,
        HealthCheck::Url(url) => &url.authority,
    };
    let is_only_public = |number: u16| {
        ports.iter().any(|port| port.public.port() == number)
            && ports.iter().filter_map(|port| port.service.as_ref()).all(|service| service.port() != number)
    };

    // A port follows a colon in a URL, and a space in the arguments of a program.
    let words = text.split([':', ' ', '=', '/', '"', '\'']);
    words.filter_map(|word| word.parse().ok()).chain(implied_port(text)).any(is_only_public)
}

/// The port of a URL in this command line that names none.
fn implied_port(line: &str) -> Option<u16> {
    let (before, after) = line.split_once("://")?;
    let authority = after.split(['/', ' ', '"', '\'']).next()?;
    let port = if before.ends_with("https") { 443 } else { 80 };
    (!authority.contains(':')).then_some(port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_through_the_runner_is_recognized() {
        let ports = [Port::parse("0.0.0.0:80=127.0.0.1:8080").unwrap()];
        let is_public = |line: &str| names_public_port(&HealthCheck::Command(line.into()), &ports);

        assert!(is_public("curl -f http://127.0.0.1:80/health"));
        assert!(is_public("curl -f http://localhost/health"));
        assert!(is_public("nc -z localhost 80"));
        assert!(!is_public("curl -f http://10.0.0.80:8080/health"));
    }
}
