//! Recognises the two protocols that cannot move, by what the service says to a new client.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::bail;

/// Most services wait for their client to speak first, so all ports are asked at once.
const TIMEOUT: Duration = Duration::from_millis(700);
const MOST_PORTS: usize = 100;
const SSH_PORT: u16 = 22;
/// A server may be slow to greet, and with TLS from the start it does not.
const FTP_PORTS: [u16; 2] = [21, 990];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Ssh,
    Ftp,
    /// It waits for its client to speak first, as a web server does.
    Silent,
    Other,
}

/// What runs behind some ports.
#[derive(Clone, Copy)]
pub(super) struct Server {
    pub(super) runs_as_root: bool,
    pub(super) has_packaged_unit: bool,
}

/// Connects once to each port.
pub(super) fn protocols(listeners: impl Iterator<Item = SocketAddr>) -> BTreeMap<u16, Protocol> {
    let by_port: BTreeMap<u16, SocketAddr> = listeners.map(|address| (address.port(), address)).collect();

    std::thread::scope(|scope| {
        let ask = |(port, address)| (port, scope.spawn(move || protocol_at(address)));
        let asked: Vec<_> = by_port.into_iter().take(MOST_PORTS).map(ask).collect();
        asked.into_iter().map(|(port, thread)| (port, thread.join().unwrap_or(Protocol::Other))).collect()
    })
}

fn protocol_at(mut address: SocketAddr) -> Protocol {
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    let Ok(mut server) = TcpStream::connect_timeout(&address, TIMEOUT) else { return Protocol::Other };

    recognise(|request| {
        let mut response = [0; 4096];
        server.set_read_timeout(Some(TIMEOUT)).ok()?;
        server.write_all(request.as_bytes()).ok()?;
        let length = server.read(&mut response).ok()?;
        Some(String::from_utf8_lossy(&response[..length]).into_owned())
    })
}

/// `exchange` sends a request, which may be empty, and returns what arrives next.
fn recognise(mut exchange: impl FnMut(&str) -> Option<String>) -> Protocol {
    let Some(greeting) = exchange("") else { return Protocol::Silent };
    if greeting.starts_with("SSH-") {
        return Protocol::Ssh;
    }

    // Mail servers greet with the same number, and only FTP lists its features.
    let may_be_ftp = greeting.starts_with("220") && !greeting.contains("SMTP") && !greeting.contains("LMTP");
    let lists_features = |response: String| response.lines().any(|line| line.starts_with("211"));
    let is_ftp = may_be_ftp && (greeting.contains("FTP") || exchange("FEAT\r\n").is_some_and(lists_features));
    if is_ftp { Protocol::Ftp } else { Protocol::Other }
}

/// Fails if the service cannot work in a group, or must not be in one.
pub(super) fn check(protocols: &BTreeMap<u16, Protocol>, server: Server) -> anyhow::Result<()> {
    for (&port, &protocol) in protocols {
        // An sshd that the owner has set up beside the machine's own may move, like a program that only speaks SSH.
        if protocol == Protocol::Ssh && server.runs_as_root && (server.has_packaged_unit || port == SSH_PORT)
        {
            bail!(
                "port {port} is this machine's own SSH server, and in a group every login would lead to the \
                 primary, which locks you out of the other machines: give the service a second sshd, with its own \
                 unit, port, settings and host keys, and name that unit instead"
            );
        }
        if protocol == Protocol::Ftp || FTP_PORTS.contains(&port) {
            bail!(
                "port {port} is an FTP server, whose passive transfers need further connections that the runner \
                 cannot pass on: leave it out of the group, or serve the files with a protocol that needs only one \
                 connection, such as SFTP or WebDAV"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ftp_is_told_from_mail_by_its_features() {
        let protocol = |responses: &[&str]| {
            let mut responses = responses.iter();
            recognise(|_| responses.next().map(|response| (*response).to_owned()))
        };

        assert_eq!(protocol(&["SSH-2.0-OpenSSH_9.2"]), Protocol::Ssh);
        assert_eq!(protocol(&["220 (vsFTPd 3.0.3)"]), Protocol::Ftp);
        assert_eq!(protocol(&["220-Welcome", "220 \r\n211-Features:"]), Protocol::Ftp);
        assert_eq!(protocol(&["220 Welcome", "502 5.5.2 Error"]), Protocol::Other);
        assert_eq!(protocol(&["220 FTP.example.org ESMTP"]), Protocol::Other);
        assert_eq!(protocol(&[]), Protocol::Silent);
    }

    #[test]
    fn only_the_ssh_server_of_the_machine_is_refused() {
        let is_refused = |port, runs_as_root, has_packaged_unit| {
            check(&[(port, Protocol::Ssh)].into(), Server { runs_as_root, has_packaged_unit }).is_err()
        };

        assert!(is_refused(2200, true, true) && is_refused(22, true, false));
        assert!(!is_refused(2222, true, false) && !is_refused(22, false, true));
    }
}
