//! Reads from units what they use.

use std::path::{Path, PathBuf};

use super::state::Unit;
use crate::description::{Description, pids_in_cgroup};
use crate::slice::CGROUPS;

pub(super) const PROPERTIES: &str = "Id,ControlGroup,FragmentPath,User,DynamicUser,StateDirectory,ReadWritePaths,ExecStart,ExecStopPost,EnvironmentFiles,Listen";

pub(super) fn describe(name: &str, units: &[Unit]) -> Description {
    let mut description = Description { name: stem(name).to_owned(), ..Description::default() };
    for unit in units {
        let cgroup = unit.get("ControlGroup").strip_prefix('/').filter(|cgroup| !cgroup.is_empty());
        description.pids.extend(
            cgroup.map(|cgroup| pids_in_cgroup(&Path::new(CGROUPS).join(cgroup))).unwrap_or_default(),
        );

        description.directories.extend(writable_directories(unit));
        description.settings.extend(settings(unit));
        description.unit_files.insert(unit.get("FragmentPath").into());
        let streams = unit.get("Listen").lines().filter_map(|listener| listener.strip_suffix(" (Stream)"));
        description.ports.extend(streams.filter_map(|address| address.parse::<std::net::SocketAddr>().ok()));

        if !unit.get("User").is_empty() && unit.get("DynamicUser") != "yes" {
            description.users.insert(unit.get("User").to_owned());
        }
        if !unit.get("ExecStopPost").is_empty() {
            description
                .not_covered
                .push(format!("ExecStopPost= of {}, which does not run in a failover", unit.name()));
        }
    }
    description
}

/// `postgresql` for `postgresql@15-main.service`.
fn stem(unit: &str) -> &str {
    let name = unit.rsplit_once('.').map_or(unit, |(name, _)| name);
    name.split('@').next().unwrap_or(name)
}

fn writable_directories(unit: &Unit) -> Vec<PathBuf> {
    let states = if unit.get("DynamicUser") == "yes" { "/var/lib/private" } else { "/var/lib" };
    let of_state = unit.related("StateDirectory").map(|name| Path::new(states).join(name));
    let of_sandbox =
        unit.related("ReadWritePaths").map(|path| PathBuf::from(path.trim_start_matches(['-', '+'])));
    of_state.chain(of_sandbox).collect()
}

/// Where a package usually has them, and whatever the unit names in `/etc`.
fn settings(unit: &Unit) -> Vec<PathBuf> {
    let usual = ["/etc", "/etc/default"].map(|directory| Path::new(directory).join(stem(unit.name())));
    let words = ["ExecStart", "EnvironmentFiles"]
        .into_iter()
        .flat_map(|property| unit.get(property).split([' ', '=', '\n']));
    let named = words
        .filter(|word| word.starts_with("/etc/") && !word.starts_with("/etc/init.d/"))
        .map(PathBuf::from);
    usual.into_iter().chain(named).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_tells_its_directories_settings_and_sockets() {
        let units = Unit::parse_all(
            "Id=wiki@main.service\nUser=wiki\nStateDirectory=wiki\nReadWritePaths=-/etc/wiki /srv/up\n\
             ExecStart={ path=/bin/wiki ; argv[]=/bin/wiki --config=/etc/w.toml ; }\n\n\
             Id=wiki.socket\nListen=[::]:80 (Stream)\nListen=/run/wiki.sock (Stream)\nListen=[::]:53 (Datagram)",
        );
        let description = describe("wiki@main.service", &units);

        assert_eq!((description.name.as_str(), description.users), ("wiki", ["wiki".to_owned()].into()));
        assert_eq!(
            description.directories,
            ["/etc/wiki", "/srv/up", "/var/lib/wiki"].map(PathBuf::from).into()
        );
        assert_eq!(
            description.settings,
            ["/etc/default/wiki", "/etc/w.toml", "/etc/wiki"].map(PathBuf::from).into()
        );
        assert_eq!(description.ports, ["[::]:80".parse().unwrap()].into());
    }
}
