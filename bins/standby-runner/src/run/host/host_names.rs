//! Reads the names in `/etc/hosts`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use crate::needs::{HOSTS, HostNames};

const LARGEST_FILE: u64 = 16 << 20;
const MOST_NAMES: usize = 1000;
/// Debian gives a machine's own name this address, and leaves the line there when the machine is renamed.
const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// `None` if it has too many to compare. A file that cannot be read gives the resolver no names either. It blocks.
pub(crate) fn of_this_machine() -> Option<HostNames> {
    let text = text_file::read(Path::new(HOSTS), LARGEST_FILE).unwrap_or_default();
    let names = parse(&text, &rustix::system::uname().nodename().to_string_lossy());
    (names.own.len() + names.others.len() <= MOST_NAMES).then_some(names)
}

fn parse(text: &str, hostname: &str) -> HostNames {
    let hostname = hostname.to_lowercase();
    let short_name = first_label(&hostname);
    let mut names =
        HostNames { own: [hostname.clone(), short_name.to_owned()].into(), ..HostNames::default() };

    for (address, aliases) in text.lines().filter_map(entry_in) {
        let is_own_line = aliases.iter().any(|alias| *alias == hostname || alias == short_name);

        for name in aliases.into_iter().filter(|name| !is_conventional(name)) {
            if address == OWN_ADDRESS || is_own_line && first_label(&name) == short_name {
                names.own.insert(name);
            } else {
                names.others.entry(name).or_default().insert(address);
            }
        }
    }
    names
}

/// A list of blocked domains gives them the address 0.0.0.0, and does not count.
fn entry_in(line: &str) -> Option<(IpAddr, Vec<String>)> {
    let mut words = line.split('#').next()?.split_whitespace();
    let address: IpAddr = words.next()?.parse().ok()?;
    (!address.is_unspecified()).then(|| (address, words.map(str::to_lowercase).collect()))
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
                    10.0.0.1 web1.example web1\n# 10.0.0.9 gone\nnonsense here\n0.0.0.0 ads.example\n10.9.0.5 web1.partner.example";
        let names = parse(text, "Web1");

        assert!(names.own.iter().eq(["debian", "web1", "web1.example"]));
        assert!(names.others.keys().eq(["app.internal", "web1.partner.example"]));
        assert_eq!(names.others["app.internal"].len(), 2);
    }
}
