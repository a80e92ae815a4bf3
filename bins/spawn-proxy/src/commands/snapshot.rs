//! Has a running proxy make a snapshot of its log, for `backup`.

use std::time::Duration;

use daemon::Failure;
use daemon::settings::Loaded;

use super::client::Client;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the name of its folder in the log's directory.
pub(crate) fn take(loaded: &Loaded) -> Result<String, Failure> {
    let response = Client::new(loaded).change("make a snapshot", "POST", "/snapshot", "", TIMEOUT)?;

    // The folder is removed afterwards, so its name must not lead out of the directory.
    let is_plain = |name: &&str| name.starts_with("snapshot-") && !name.contains('/');
    let name = response["folder"].as_str().filter(is_plain);
    name.map(str::to_owned).ok_or_else(|| Failure::running("the response names no snapshot"))
}
