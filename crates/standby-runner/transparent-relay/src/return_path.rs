//! Routes a service's replies back to the relay.
//!
//! The service addresses them to the client, so they would leave the machine. But they come from a loopback address,
//! which no packet that really leaves has. A rule on that source and the service's port makes them local.

use std::io;
use std::process::{Command, Stdio};

/// The routing table that takes every address for a local one.
const TABLE: &str = "7160";
/// Before the rules of VPNs, which claim all other traffic.
const PRIORITY: &str = "71";
/// By its number, since `ip` looks names up in /etc/protocols, which a minimal system lacks.
const TCP: &str = "6";

/// A version of IP.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Family {
    V4,
    V6,
}

/// Adds the route and the rule, in the calling thread's network namespace. It can be repeated.
pub(crate) fn open(family: Family, port: u16) -> io::Result<()> {
    // systemd-networkd removes the routes and rules that it does not know, except those of the kernel.
    ip(family, &format!("route replace local default dev lo table {TABLE} protocol kernel"))?;

    match ip(family, &format!("rule add {}", rule(family, port))) {
        Err(error) if error.to_string().contains("File exists") => Ok(()),
        added => added,
    }
}

/// Checks that the routes can be managed here, and changes nothing.
///
/// # Errors
/// What this machine lacks for it.
pub fn check_routing() -> io::Result<()> {
    ip(Family::V4, "rule list")
}

/// Removes the rule. The route stays, since other ports may use it, and without a rule it does nothing.
pub(crate) fn close(family: Family, port: u16) -> io::Result<()> {
    ip(family, &format!("rule delete {}", rule(family, port)))
}

fn rule(family: Family, port: u16) -> String {
    let loopback = match family {
        Family::V4 => "127.0.0.0/8",
        Family::V6 => "::1",
    };
    format!(
        "priority {PRIORITY} from {loopback} iif lo ipproto {TCP} sport {port} lookup {TABLE} protocol kernel"
    )
}

fn ip(family: Family, line: &str) -> io::Result<()> {
    let family = match family {
        Family::V4 => "-4",
        Family::V6 => "-6",
    };
    let mut command = Command::new("ip");
    command.arg(family).args(line.split(' ')).env("LC_ALL", "C").stdin(Stdio::null());

    let output = command.output().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other("the program ip is missing: install iproute2"),
        _ => error,
    })?;
    if output.status.success() {
        return Ok(());
    }

    let said = String::from_utf8_lossy(&output.stderr);
    let advice = if said.contains("not permitted") { ": the runner needs CAP_NET_ADMIN" } else { "" };
    Err(io::Error::other(format!("`ip {family} {line}` failed ({}){advice}", said.trim())))
}
