//! Chooses the data directory, and refuses a choice that would forget a log or adopt that of another service.
//!
//! By default, each port has a directory of its own. A port only suggests a service, so the stored nodes must agree.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use common::node::Node;
use daemon::Failure;
use daemon::settings::{Values, key};
use daemon::state_path;
use terminal_text::operand;

use crate::config::{Config, LogLocation};
use crate::sequencer::nodes::store::{self, StoredNodes};
use crate::settings::PROGRAM;

/// The default with a log in Redis. Versions up to 0.6 also kept a log in files there.
const IN_WORKING_DIRECTORY: &str = "spawn-data";

/// The absolute path of the data directory.
pub(super) fn choose(values: &Values) -> Option<PathBuf> {
    if let Some(given) = values.opt_path(key!("data-dir")) {
        return Some(state_path::anchor(values, key!("data-dir"), &given));
    }

    // No log depends on the directory then, and proxies that share a log often have the same port.
    if values.opt_text(key!("log")).is_some_and(|url| is_redis(&url)) {
        return Some(state_path::anchor(values, key!("data-dir"), Path::new(IN_WORKING_DIRECTORY)));
    }

    default_for_files(values)
}

fn default_for_files(values: &Values) -> Option<PathBuf> {
    let port: u16 = values.opt_integer(key!("port"))?;
    Some(state_path::default_dir(PROGRAM.name).join(port.to_string()))
}

pub(super) fn is_redis(url: &str) -> bool {
    url.starts_with("redis:") || url.starts_with("rediss:")
}

/// Refuses to overlook a log in the working directory.
pub(super) fn check_no_log_is_left_behind(values: &Values, config: &Config) -> Result<(), Failure> {
    let relative = values.opt_path(key!("data-dir")).unwrap_or_else(|| IN_WORKING_DIRECTORY.into());
    state_path::check_none_is_left_in(&relative, &config.data_dir, "--data-dir ")?;

    let url = values.opt_text(key!("log")).unwrap_or_default();
    match (url.strip_prefix("file:"), &config.log_location) {
        (Some(relative), LogLocation::Files(chosen)) => {
            state_path::check_none_is_left_in(Path::new(relative), chosen, "--log file:")
        }
        _ => Ok(()),
    }
}

/// Refuses a default directory that belongs to other nodes, or a new one for nodes that have a log already.
pub(super) fn check_default_fits_nodes(values: &Values, config: &Config) -> Result<(), Failure> {
    if values.is_set(key!("data-dir")) || matches!(config.log_location, LogLocation::Redis(_)) {
        return Ok(());
    }

    match stored_nodes(&config.data_dir) {
        Some(stored) => check_same_service(config, &stored),
        // The log is where the owner has put it.
        None if values.is_set(key!("log")) => Ok(()),
        None => check_no_other_log_has_nodes(config),
    }
}

fn check_same_service(config: &Config, stored: &StoredNodes) -> Result<(), Failure> {
    if may_be_same_service(stored, config) {
        return Ok(());
    }

    Err(Failure::configuration(format!(
        "{} is the default data directory for this port, but has none of the configured nodes: for another service, \
         pass --data-dir with a new directory. If the nodes have new addresses, add --moved-node OLD=NEW for each",
        config.data_dir.display()
    )))
}

fn check_no_other_log_has_nodes(config: &Config) -> Result<(), Failure> {
    let Some(other) = defaults_with_configured_nodes(config).pop() else { return Ok(()) };

    Err(Failure::configuration(format!(
        "{} has a log for some of these nodes, which a new log in {} would lack: pass --data-dir {} to go on with it, \
         or --data-dir with a new directory",
        other.display(),
        config.data_dir.display(),
        operand(&other)
    )))
}

/// Where this service may have had a log in files, before it got one in Redis and with it another default directory.
pub(super) fn earlier_log_dirs(values: &Values, config: &Config) -> Vec<PathBuf> {
    let fits = |dir: &PathBuf| stored_nodes(dir).is_some_and(|stored| may_be_same_service(&stored, config));

    let mut data_dirs = BTreeSet::from([config.data_dir.clone()]);
    data_dirs.extend(default_for_files(values).filter(fits));
    data_dirs.extend(defaults_with_configured_nodes(config));
    data_dirs.iter().map(|dir| dir.join("log")).filter(|dir| dir.exists()).collect()
}

/// The default directories, of any port, that have one of the configured nodes.
fn defaults_with_configured_nodes(config: &Config) -> Vec<PathBuf> {
    let parents = state_path::default_dirs(PROGRAM.name);
    let entries = parents.iter().filter_map(|parent| parent.read_dir().ok()).flatten().flatten();
    let has_nodes = |dir: &PathBuf| stored_nodes(dir).is_some_and(|stored| knows_a_node(&stored, config));
    entries.map(|entry| entry.path()).filter(has_nodes).collect()
}

fn may_be_same_service(stored: &StoredNodes, config: &Config) -> bool {
    let is_managed_through_api = config.nodes.is_empty() && stored.configured.is_empty();
    stored.nodes.is_empty() || is_managed_through_api || knows_a_node(stored, config)
}

/// Whether a configured node is stored at its address, under its name, or at the address that it has moved from.
fn knows_a_node(stored: &StoredNodes, config: &Config) -> bool {
    let is_configured = |known: &Node| {
        let is_same = |node: &Node| node.id == known.id || node.name.is_some() && node.name == known.name;
        config.nodes.iter().any(is_same) || config.moved_nodes.iter().any(|(old, _)| *old == known.id)
    };
    stored.nodes.iter().chain(&stored.configured).any(is_configured)
}

/// A file that cannot be read is reported when its directory is opened.
fn stored_nodes(dir: &Path) -> Option<StoredNodes> {
    let content = std::fs::read(dir.join(store::FILE)).ok()?;
    StoredNodes::from_json(&content).ok()
}
