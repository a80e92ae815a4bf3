//! Reads from units what they use.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::PERMANENT;
use super::files::is_companion;
use super::state::Unit;
use crate::description::{Description, OtherService, pids_in_cgroup};
use crate::places::is_volatile;
use crate::slice::CGROUPS;

pub(super) const PROPERTIES: &str = "Id,ActiveState,ControlGroup,FragmentPath,DropInPaths,SourcePath,User,DynamicUser,\
    StateDirectory,CacheDirectory,ConfigurationDirectory,ReadWritePaths,BindPaths,WorkingDirectory,RootDirectory,\
    ExecStartPre,ExecStart,ExecStartPost,ExecStop,ExecStopPost,Environment,EnvironmentFiles,LoadCredential,Listen,\
    TriggeredBy";
/// The properties in which a unit may name any path.
const WITH_PATHS: [&str; 9] = [
    "ExecStartPre",
    "ExecStart",
    "ExecStartPost",
    "ExecStop",
    "WorkingDirectory",
    "RootDirectory",
    "Environment",
    "EnvironmentFiles",
    "LoadCredential",
];

pub(super) fn describe(name: &str, units: &[Unit]) -> Description {
    let mut description = Description { name: stem(name).to_owned(), ..Description::default() };
    for unit in units {
        let cgroup = unit.get("ControlGroup").strip_prefix('/').filter(|cgroup| !cgroup.is_empty());
        description.pids.extend(
            cgroup.map(|cgroup| pids_in_cgroup(&Path::new(CGROUPS).join(cgroup))).unwrap_or_default(),
        );

        description.units.insert(unit.name().to_owned());
        description.triggers.extend(is_active_trigger(unit).then(|| unit.name().to_owned()));
        description.directories.extend(writable_directories(unit));
        description.settings.extend(settings(unit));
        description.unit_files.extend(defining_files(unit));
        description.commands.extend(commands(unit));
        description.starts.extend(unit.start_lines().map(str::to_owned));
        description.ports.extend(open_ports(unit));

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

/// The services among these units that run, or that one of them will start.
pub(super) fn services_in_use(units: &[Unit]) -> Vec<OtherService> {
    let is_active = |name: &String| units.iter().any(|unit| unit.name() == name && is_active_trigger(unit));

    let in_use = |unit: &Unit| {
        let triggers: Vec<String> = unit.related("TriggeredBy").filter(is_active).collect();
        (!unit.is_stopped() || !triggers.is_empty()).then(|| OtherService {
            unit: unit.name().to_owned(),
            triggers,
            description: describe(unit.name(), std::slice::from_ref(unit)),
        })
    };
    let is_service = |unit: &&Unit| unit.name().ends_with(".service") && !is_companion(unit.name());
    units.iter().filter(is_service).filter_map(in_use).collect()
}

fn is_active_trigger(unit: &Unit) -> bool {
    [".timer", ".socket", ".path"].iter().any(|kind| unit.name().ends_with(kind)) && !unit.is_stopped()
}

/// Many packages ship a socket for all addresses that is not in use.
fn open_ports(unit: &Unit) -> Vec<SocketAddr> {
    let listeners = unit.get("Listen").lines().filter(|_| !unit.is_stopped());
    listeners.filter_map(|listener| listener.strip_suffix(" (Stream)")?.parse().ok()).collect()
}

/// `postgresql` for `postgresql@15-main.service`.
fn stem(unit: &str) -> &str {
    let name = unit.rsplit_once('.').map_or(unit, |(name, _)| name);
    name.split('@').next().unwrap_or(name)
}

/// Those that define a unit, and those with its variables. The service's own processes never open them.
pub(super) fn files_read_by_systemd(unit: &Unit) -> Vec<PathBuf> {
    let of_variables =
        unit.get("EnvironmentFiles").lines().filter_map(|line| line.rsplit_once(" (ignore_errors="));

    let mut files = defining_files(unit);
    files.extend(of_variables.map(|(path, _)| PathBuf::from(path)));
    files.retain(|file| !is_volatile(file) && file.symlink_metadata().is_ok());
    files
}

/// Those for its logs and its sockets. The logs of a dynamic user are behind a link.
pub(super) fn created_directories(unit: &Unit) -> Vec<PathBuf> {
    let both_places = |name: String| ["/var/log", "/var/log/private"].map(|top| Path::new(top).join(&name));
    let in_run = unit.related("RuntimeDirectory").map(|name| Path::new("/run").join(name));
    unit.related("LogsDirectory").flat_map(both_places).chain(in_run).collect()
}

/// Also the init script from which a unit was generated, and the link that `systemctl link` has made.
fn defining_files(unit: &Unit) -> Vec<PathBuf> {
    let fragment = Path::new(unit.get("FragmentPath"));
    let is_linked = !fragment.iter().any(|part| part == "systemd");
    let link = fragment.file_name().filter(|_| is_linked).map(|name| Path::new(PERMANENT).join(name));

    let mut files = unit.files();
    files.extend(link);
    files.extend(unit.related("SourcePath").map(PathBuf::from));
    files
}

fn writable_directories(unit: &Unit) -> Vec<PathBuf> {
    let private = if unit.get("DynamicUser") == "yes" { "private" } else { "" };
    let of_state = unit.related("StateDirectory").map(|name| Path::new("/var/lib").join(private).join(name));
    let of_cache =
        unit.related("CacheDirectory").map(|name| Path::new("/var/cache").join(private).join(name));

    let without_prefix = |path: &str| PathBuf::from(path.trim_start_matches(['-', '+']));
    let of_sandbox = unit.related("ReadWritePaths").map(|path| without_prefix(&path));
    let bound = unit.related("BindPaths").filter_map(|bind| bind.split(':').next().map(without_prefix));
    of_state.chain(of_cache).chain(of_sandbox).chain(bound).collect()
}

/// Where a package usually has them, and whatever the unit names in `/etc`.
fn settings(unit: &Unit) -> Vec<PathBuf> {
    let usual = ["/etc", "/etc/default"].map(|directory| Path::new(directory).join(stem(unit.name())));
    let declared = unit.related("ConfigurationDirectory").map(|name| Path::new("/etc").join(name));
    let words = ["ExecStart", "EnvironmentFiles"]
        .into_iter()
        .flat_map(|property| unit.get(property).split([' ', '=', '\n']));
    let named = words
        .filter(|word| word.starts_with("/etc/") && !word.starts_with("/etc/init.d/"))
        .map(PathBuf::from);
    usual.into_iter().chain(declared).chain(named).collect()
}

fn commands(unit: &Unit) -> Vec<String> {
    let lines = WITH_PATHS.into_iter().flat_map(|property| unit.get(property).lines());
    // The rest tells how the last run has ended.
    let without_outcome = lines.filter_map(|line| line.split(" ; ignore_errors=").next());
    without_outcome.map(|line| line.trim_start_matches(['!', '-']).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_tells_its_directories_settings_and_sockets() {
        let units = Unit::parse_all(
            "Id=wiki@main.service\nUser=wiki\nStateDirectory=wiki\nReadWritePaths=-/etc/wiki \"/srv/my files\"\n\
             CacheDirectory=wiki\nFragmentPath=/opt/wiki/wiki@.service\nDropInPaths=/etc/a.conf /etc/zz-muster.conf\n\
             ExecStart={ path=/bin/wiki ; argv[]=/bin/wiki --config=/etc/w.toml ; ignore_errors=no ; pid=7 }\n\n\
             Id=wiki@unused.socket\nActiveState=inactive\nListen=[::]:81 (Stream)\n\n\
             Id=wiki.socket\nListen=[::]:80 (Stream)\nListen=/run/wiki.sock (Stream)\nListen=[::]:53 (Datagram)",
        );
        let description = describe("wiki@main.service", &units);

        assert_eq!((description.name.as_str(), description.users), ("wiki", ["wiki".to_owned()].into()));
        assert_eq!(
            description.directories,
            ["/etc/wiki", "/srv/my files", "/var/cache/wiki", "/var/lib/wiki"].map(PathBuf::from).into()
        );
        assert_eq!(
            description.settings,
            ["/etc/default/wiki", "/etc/w.toml", "/etc/wiki"].map(PathBuf::from).into()
        );
        assert_eq!(
            description.unit_files,
            ["/etc/a.conf", "/etc/systemd/system/wiki@.service", "/opt/wiki/wiki@.service"]
                .map(PathBuf::from)
                .into()
        );
        assert_eq!(description.commands, ["{ path=/bin/wiki ; argv[]=/bin/wiki --config=/etc/w.toml"]);
        assert_eq!(description.starts, ["/bin/wiki --config=/etc/w.toml"]);
        assert_eq!(description.ports, ["[::]:80".parse().unwrap()].into());
    }

    #[test]
    fn a_service_is_in_use_if_it_runs_or_its_timer_does() {
        let units = [
            "Id=a.service ActiveState=active",
            "Id=b.service ActiveState=inactive TriggeredBy=b.timer",
            "Id=b.timer ActiveState=active",
            "Id=c.service ActiveState=inactive TriggeredBy=c.timer",
            "Id=c.timer ActiveState=inactive",
        ];
        let services = services_in_use(&Unit::parse_all(&units.join("\n\n").replace(' ', "\n")));

        let found: Vec<_> =
            services.iter().map(|service| (&*service.unit, service.triggers.join(" "))).collect();
        assert_eq!(found, [("a.service", String::new()), ("b.service", "b.timer".to_owned())]);
    }
}
