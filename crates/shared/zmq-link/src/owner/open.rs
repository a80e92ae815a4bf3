//! Creates, configures, binds and connects libzmq sockets.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use zmq::{Context, Socket};

use crate::error::LinkError;
use crate::ffi;
use crate::key::KeyPair;
use crate::options::{DealerOptions, RouterOptions, Security, ServerSecurity, SocketOptions};

/// TCP keepalive covers what heartbeats cannot: a connection that never finished its handshake.
const KEEPALIVE_IDLE_S: i32 = 30;
const KEEPALIVE_INTERVAL_S: i32 = 5;
const KEEPALIVE_COUNT: i32 = 3;

/// The peer stores the heartbeat TTL as 16-bit milliseconds, so a longer one would wrap. 0 disables it.
const LONGEST_TTL: i32 = 65_500;
/// Less than half the longest TTL, so that one heartbeat may be late.
const LONGEST_HEARTBEAT: i32 = 30_000;

/// Heartbeat settings within libzmq's limits: the interval, our timeout, and the peer's timeout (TTL).
fn heartbeats(options: &SocketOptions) -> (i32, i32, i32) {
    let (interval, silence) = (millis(options.heartbeat), millis(options.heartbeat_timeout));
    (interval.min(LONGEST_HEARTBEAT), silence, if silence > LONGEST_TTL { 0 } else { silence })
}

/// Sets socket options, naming the option in any error.
struct Setting<'a>(&'a SocketOptions);

impl Setting<'_> {
    fn done(&self, option: &'static str, result: zmq::Result<()>) -> Result<(), LinkError> {
        result.map_err(|error| self.refused(option, error.into()))
    }

    fn refused(&self, option: &'static str, source: io::Error) -> LinkError {
        LinkError::Option { socket: self.0.name.clone(), option, source }
    }

    fn common(&self, socket: &Socket, endpoint: &str) -> Result<(), LinkError> {
        let options = self.0;
        let done = |option, result| self.done(option, result);
        let largest = i64::try_from(options.max_message).unwrap_or(i64::MAX);
        done("MAXMSGSIZE", socket.set_maxmsgsize(largest))?;
        done("SNDHWM", socket.set_sndhwm(options.high_water_mark))?;
        done("RCVHWM", socket.set_rcvhwm(options.high_water_mark))?;
        done("LINGER", socket.set_linger(0))?;
        done("IPV6", socket.set_ipv6(!is_ipv4(endpoint)))?;
        done("HANDSHAKE_IVL", socket.set_handshake_ivl(millis(options.handshake)))?;
        let (interval, silence, ttl) = heartbeats(options);
        done("HEARTBEAT_IVL", socket.set_heartbeat_ivl(interval))?;
        done("HEARTBEAT_TIMEOUT", socket.set_heartbeat_timeout(silence))?;
        // Tells the peer when to disconnect if we fall silent.
        done("HEARTBEAT_TTL", socket.set_heartbeat_ttl(ttl))?;
        done("TCP_KEEPALIVE", socket.set_tcp_keepalive(1))?;
        done("TCP_KEEPALIVE_IDLE", socket.set_tcp_keepalive_idle(KEEPALIVE_IDLE_S))?;
        done("TCP_KEEPALIVE_INTVL", socket.set_tcp_keepalive_intvl(KEEPALIVE_INTERVAL_S))?;
        done("TCP_KEEPALIVE_CNT", socket.set_tcp_keepalive_cnt(KEEPALIVE_COUNT))
    }

    fn pair(&self, socket: &Socket, key: &KeyPair) -> Result<(), LinkError> {
        self.done("CURVE_PUBLICKEY", socket.set_curve_publickey(key.public().as_bytes()))?;
        self.done("CURVE_SECRETKEY", socket.set_curve_secretkey(key.secret()))
    }
}

/// With IPv6 on, libzmq would report 127.0.0.1 as `[::ffff:127.0.0.1]`, which would also show up in logs.
fn is_ipv4(endpoint: &str) -> bool {
    let host = endpoint.strip_prefix("tcp://").and_then(|rest| rest.rsplit_once(':'));
    host.is_some_and(|(host, _)| host.parse::<Ipv4Addr>().is_ok())
}

/// Rejects ports above 65535, which libzmq would silently turn into another port.
fn check_port(endpoint: &str) -> io::Result<()> {
    let port = endpoint.strip_prefix("tcp://").and_then(|rest| rest.rsplit_once(':')).map(|(_, port)| port);
    if port.is_some_and(|port| port != "*" && port.parse::<u16>().is_err()) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the port is not a number from 0 to 65535"));
    }
    Ok(())
}

fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX).max(1)
}

/// Creates an unbound ROUTER. `domain` identifies it to the ZAP thread.
pub(super) fn router(context: &Context, options: &RouterOptions, domain: &str) -> Result<Socket, LinkError> {
    let setting = Setting(&options.socket);
    let mut socket = context.socket(zmq::ROUTER).map_err(|error| setting.refused("ROUTER", error.into()))?;
    setting.common(&socket, &options.endpoint)?;
    setting.done("ROUTER_MANDATORY", socket.set_router_mandatory(true))?;
    // When two connections use one routing ID: without CURVE the newer one gets it, so that a restarted
    // client is not locked out. With CURVE the older one keeps it, so that no client receives another's
    // messages.
    let plain = matches!(options.security, Security::PlainText);
    setting.done("ROUTER_HANDOVER", socket.set_router_handover(plain))?;
    if let Security::Curve { key, .. } = &options.security {
        setting.pair(&socket, key)?;
        setting.done("CURVE_SERVER", socket.set_curve_server(true))?;
        setting.done("ZAP_DOMAIN", socket.set_zap_domain(domain))?;
        ffi::enforce_zap(&mut socket).map_err(|error| setting.refused("ZAP_ENFORCE_DOMAIN", error))?;
    }
    Ok(socket)
}

/// Binds, and returns the address with its real port.
pub(super) fn bind(socket: &mut Socket, name: &str, endpoint: &str) -> Result<String, LinkError> {
    let failed = |source| LinkError::Endpoint {
        socket: name.to_owned(),
        doing: "listen on",
        endpoint: endpoint.to_owned(),
        source,
    };
    check_port(endpoint).and_then(|()| ffi::bind(socket, endpoint)).map_err(failed)?;
    let bound = socket.get_last_endpoint().map_err(|error| failed(error.into()))?;
    bound.map_err(|_| failed(io::ErrorKind::InvalidData.into()))
}

/// Sets a new key pair on a listening socket. It takes effect with the next bind.
pub(super) fn change_key(socket: &Socket, options: &SocketOptions, key: &KeyPair) -> Result<(), LinkError> {
    Setting(options).pair(socket, key)
}

/// Creates an unconnected DEALER.
pub(super) fn dealer(context: &Context, options: &DealerOptions) -> Result<Socket, LinkError> {
    let setting = Setting(&options.socket);
    let socket = context.socket(zmq::DEALER).map_err(|error| setting.refused("DEALER", error.into()))?;
    setting.common(&socket, &options.endpoint)?;
    setting.done("IMMEDIATE", socket.set_immediate(true))?;
    setting.done("RECONNECT_IVL", socket.set_reconnect_ivl(millis(options.reconnect)))?;
    setting.done("RECONNECT_IVL_MAX", socket.set_reconnect_ivl_max(millis(options.reconnect_max)))?;
    if let ServerSecurity::Curve { key, server } = &options.security {
        setting.pair(&socket, key)?;
        setting.done("CURVE_SERVERKEY", socket.set_curve_serverkey(server.as_bytes()))?;
    }
    Ok(socket)
}

/// Connects; libzmq does so in the background, and retries.
pub(super) fn connect(socket: &mut Socket, options: &DealerOptions) -> Result<(), LinkError> {
    let done = check_port(&options.endpoint).and_then(|()| ffi::connect(socket, &options.endpoint));
    done.map_err(|source| LinkError::Endpoint {
        socket: options.socket.name.clone(),
        doing: "connect to",
        endpoint: options.endpoint.clone(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Security;

    #[test]
    fn long_heartbeats_do_not_wrap_within_libzmq() {
        let mut options = RouterOptions::new("test", "tcp://127.0.0.1:0", Security::PlainText).socket;
        for seconds in [1, 32, 33, 60, 86_400] {
            options.heartbeat = Duration::from_secs(seconds);
            options.heartbeat_timeout = Duration::from_secs(seconds * 6);
            let (interval, silence, ttl) = heartbeats(&options);
            let expected = if seconds == 1 { silence } else { 0 };
            assert!(interval * 2 < i32::from(u16::MAX) && ttl == expected, "{seconds} s");
        }
    }
}
