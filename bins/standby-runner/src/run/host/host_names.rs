//! Reads the names in `/etc/hosts`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use crate::needs::{HOSTS, HostNames};

const LARGEST_FILE: u64 = 16 << 20;
/// A list of blocked domains may have a hundred times as many.
const MOST_NAMES: usize = 1000;
/// Debian gives a machine's own name this address, and leaves the line there when the machine is renamed.
const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// A file that cannot be read gives the resolver no names either. It blocks.
pub(crate) fn of_this_machine() -> HostNames {
    let text = text_file::read(Path::new(HOSTS), LARGEST_FILE).unwrap_or_default();
    parse(&text, &rustix::system::uname().nodename().to_string_lossy())
}

fn parse(text: &str, hostname: &str) -> HostNames {
    let hostname = hostname.to_lowercase();
    let mut names = HostNames { own: [hostname.clone()].into(), ..HostNames::default() };

    let entries = text.lines().flat_map(entries_in).filter(|(name, _)| !is_conventional(name));
    for (name, address) in entries.take(MOST_NAMES) {
        if address == OWN_ADDRESS || first_label(&name) == first_label(&hostname) {
            names.own.insert(name);
        } else {
            names.others.entry(name).or_default().insert(address);
        }
    }
    names
}

fn entries_in(line: &str) -> Vec<(String, IpAddr)> {
    let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
    let Some(address) = words.next().and_then(|word| word.parse().ok()) else { return Vec::new() };
    words.map(|name| (name.to_lowercase(), address)).collect()
}

/// Each installer writes these in its own way.
fn is_conventional(name: &str) -> bool {
    name.starts_with("localhost") || name.starts_with("ip6-")
}

fn first_label(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machines_own_names_are_set_apart() {
        let text = "127.0.0.1 localhost App.internal # old\r\n127.0.1.1 debian\n::1 ip6-loopback app.internal\n\
                    10.0.0.1 web1.example web1\n# 10.0.0.9 gone\nnonsense here\n";
        let names = parse(text, "Web1");

        assert!(names.own.iter().eq(["debian", "web1", "web1.example"]));
        assert!(names.others.keys().eq(["app.internal"]));
        assert_eq!(names.others["app.internal"].len(), 2);
    }
}
