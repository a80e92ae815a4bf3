//! Finds a page with which the runner can check a service that speaks HTTP.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

/// A page that is slower now would come too near to the check's timeout under load.
const TIMEOUT: Duration = Duration::from_secs(4);
const MOST_PORTS: usize = 5;
const START_OF_RESPONSE: usize = "HTTP/1.1 200".len();

/// The URL of a front page that shows no error now. `ports` are values of the setting of that name.
pub(super) fn page_to_check(ports: &[String], is_silent: impl Fn(u16) -> bool) -> Option<String> {
    let mut addresses = local_addresses(ports);
    addresses.retain(|address| is_silent(address.port()));

    let statuses =
        addresses.into_iter().take(MOST_PORTS).filter_map(|address| Some((address, front_page(address)?)));
    best_of(statuses.collect()).map(|address| format!("http://{address}/"))
}

/// Only a loopback address leads to the primary's own service on every machine. The ports for the network come first.
fn local_addresses(ports: &[String]) -> Vec<SocketAddr> {
    let everywhere = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
    let mut listeners: Vec<SocketAddr> =
        ports.iter().filter_map(|value| value.parse().map(everywhere).ok().or(value.parse().ok())).collect();
    listeners.sort_by_key(|listener| (listener.ip().is_loopback(), listener.port()));

    let on_loopback = |listener: SocketAddr| match listener.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Some((Ipv4Addr::LOCALHOST, listener.port()).into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Some((Ipv6Addr::LOCALHOST, listener.port()).into()),
        ip => ip.is_loopback().then_some(listener),
    };
    listeners.into_iter().filter_map(on_loopback).collect()
}

/// A page that is served says more than a redirect or a refusal, which may not come from the application.
fn best_of(statuses: Vec<(SocketAddr, u16)>) -> Option<SocketAddr> {
    let working = statuses.into_iter().filter(|(_, status)| (200..500).contains(status));
    working.min_by_key(|(_, status)| *status >= 300).map(|(address, _)| address)
}

/// The status that the check would get.
fn front_page(address: SocketAddr) -> Option<u16> {
    // Redis takes a line with `Host:` for an attack, so only a web server gets one.
    status_of(address, "HEAD / HTTP/1.0\r\n\r\n")?;
    status_of(address, &format!("GET / HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n"))
}

fn status_of(address: SocketAddr, request: &str) -> Option<u16> {
    let mut server = TcpStream::connect_timeout(&address, TIMEOUT).ok()?;
    server.set_read_timeout(Some(TIMEOUT)).ok()?;
    server.write_all(request.as_bytes()).ok()?;

    let mut start = [0; START_OF_RESPONSE];
    server.read_exact(&mut start).ok()?;
    str::from_utf8(&start).ok()?.strip_prefix("HTTP/1.")?.split_once(' ')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Returns its address.
    fn server(response: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let _ = client.read(&mut [0; 200]).and_then(|_| client.write_all(response.as_bytes()));
            }
        });
        address
    }

    #[test]
    fn only_a_page_without_an_error_is_proposed() {
        let [other, broken, login, page] =
            ["-ERR unknown command", "HTTP/1.1 500 No", "HTTP/1.0 401 Who", "HTTP/1.1 200 OK"].map(server);
        let proposed =
            |ports: &[&String]| page_to_check(&Vec::from_iter(ports.iter().copied().cloned()), |_| true);

        assert_eq!(proposed(&[&other, &broken]), None);
        assert_eq!(proposed(&[&broken, &login]), Some(format!("http://{login}/")));
        assert_eq!(proposed(&[&login, &page]), Some(format!("http://{page}/")));
        assert_eq!(page_to_check(&[page], |_| false), None);
    }

    #[test]
    fn the_address_of_one_machine_is_of_no_use() {
        let ports = ["127.0.0.1:70", "10.0.0.1:80", "[::]:82", "81"].map(str::to_owned);
        let addresses = Vec::from_iter(local_addresses(&ports).iter().map(ToString::to_string));
        assert_eq!(addresses, ["127.0.0.1:81", "[::1]:82", "127.0.0.1:70"]);
    }
}
