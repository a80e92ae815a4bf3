//! The `healthcheck` subcommand: checks that a running demo responds.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, bail};

const LIMIT: Duration = Duration::from_secs(3);

/// Requests /info from `address`, over loopback if that is a wildcard address.
pub(crate) fn ask(address: &str) -> anyhow::Result<()> {
    let host = address.replacen("0.0.0.0", "127.0.0.1", 1);
    let host = if host.starts_with(':') { format!("127.0.0.1{host}") } else { host };
    let answer = exchange(&host).with_context(|| format!("{host} does not answer"))?;
    let head = answer.lines().next().unwrap_or_default();
    if !head.contains(" 200 ") {
        bail!("{host} is unhealthy: it answered '{head}'");
    }
    Ok(())
}

fn exchange(host: &str) -> anyhow::Result<String> {
    let address = host.to_socket_addrs()?.next().context("the host name did not resolve")?;
    let mut stream = TcpStream::connect_timeout(&address, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.set_write_timeout(Some(LIMIT))?;
    write!(stream, "GET /info HTTP/1.0\r\nHost: {host}\r\n\r\n")?;
    let mut answer = String::new();
    stream.take(64 << 10).read_to_string(&mut answer)?;
    Ok(answer)
}
