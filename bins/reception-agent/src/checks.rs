//! Reads the settings of health checks. Consul polls a URL itself; every other check is run by `register`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use daemon::settings::{Problems, Values, key};
use reception::{ConsulCheck, ConsulOptions};
use runner::health::{HealthCheck, HttpUrl};

/// A check that this agent runs.
#[derive(Clone, Debug)]
pub struct OwnCheck {
    /// The command or URL.
    pub check: HealthCheck,
    /// The pause between two checks.
    pub interval: Duration,
    /// A check that takes longer has failed.
    pub timeout: Duration,
}

/// The check of `register`, if it has to run one. Returns `None` after reporting to `problems`.
pub fn own(values: &Values, problems: &mut Problems) -> Option<Option<OwnCheck>> {
    let check = match (values.opt_text(key!("check.cmd")), values.opt_text(key!("check.http"))) {
        (Some(_), Some(_)) => {
            problems.report_combination(
                values,
                key!("check.cmd"),
                "use --check-cmd or --check-http, not both",
            );
            return None;
        }
        (Some(line), None) if line.trim().is_empty() => {
            problems.report(values, key!("check.cmd"), "is empty, and would always pass: give a command");
            return None;
        }
        (Some(line), None) => HealthCheck::Command(line),
        (None, Some(url)) if !is_consul(values) => {
            let url =
                HttpUrl::parse(&url).map_err(|problem| problems.report(values, key!("check.http"), problem));
            HealthCheck::Url(url.ok()?)
        }
        (None, _) => return Some(None),
    };

    let interval = values.opt_duration(key!("check.interval"))?;
    let timeout = values.opt_duration(key!("check.timeout"))?;
    Some(Some(OwnCheck { check, interval, timeout }))
}

fn is_consul(values: &Values) -> bool {
    values.opt_text(key!("backend")).is_some_and(|url| url.starts_with("consul:"))
}

fn report_checks_that_need_consul(values: &Values, problems: &mut Problems, check: &ConsulCheck) {
    let is_serve = values.knows(key!("max-watches"));
    let (key, problem) = match check {
        ConsulCheck::Own { .. } => (
            key!("check.host"),
            "only Consul polls the built-in health server: remove this setting, or use --backend consul://HOST",
        ),
        ConsulCheck::Http(_) if is_serve => (
            key!("check.http"),
            "on this store only `register` runs a check: remove this setting, and let each program send its \
             heartbeats only while it is healthy",
        ),
        ConsulCheck::Http(_) | ConsulCheck::Ttl => return,
    };
    problems.report_combination(values, key, problem);
}

/// The options for Consul. Returns `None` after reporting to `problems`.
pub fn in_consul(values: &Values, problems: &mut Problems) -> Option<ConsulOptions> {
    let (http, host, port) = (
        values.opt_text(key!("check.http")),
        values.opt_text(key!("check.host")),
        values.opt_integer::<u16>(key!("check.port")),
    );
    let check = match (http, host) {
        (Some(_), Some(_)) => {
            problems.report_combination(
                values,
                key!("check.http"),
                "use --check-http or --check-host, not both",
            );
            return None;
        }
        (Some(url), None) => ConsulCheck::Http(url),
        (None, Some(host)) => {
            ConsulCheck::Own { listen: SocketAddr::new(health_address(&host), port.unwrap_or(0)), host }
        }
        (None, None) => ConsulCheck::Ttl,
    };
    if port.is_some() && !matches!(check, ConsulCheck::Own { .. }) {
        problems.report_combination(
            values,
            key!("check.port"),
            "sets the health server's port and requires --check-host",
        );
    }
    if !is_consul(values) {
        report_checks_that_need_consul(values, problems, &check);
    }

    Some(ConsulOptions {
        check,
        check_interval: values.opt_duration(key!("check.interval"))?,
        check_timeout: values.opt_duration(key!("check.timeout"))?,
        deregister_after: values.opt_duration(key!("deregister-after"))?,
        lock_delay: values.opt_duration(key!("lock-delay"))?,
    })
}

/// The address that the health server must bind to be reachable at `host`.
fn health_address(host: &str) -> IpAddr {
    match host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        Ok(address) if address.is_loopback() => address,
        Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_health_server_listens_where_its_host_is_reached() {
        for (host, address) in [
            ("127.0.0.1", "127.0.0.1"),
            ("10.0.0.7", "0.0.0.0"),
            ("web-1", "0.0.0.0"),
            ("::1", "::1"),
            ("[::1]", "::1"),
            ("2001:db8::7", "::"),
        ] {
            assert_eq!(health_address(host).to_string(), address, "{host}");
        }
    }
}
