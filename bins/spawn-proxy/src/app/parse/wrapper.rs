//! The settings of `beside`.

use beside::Keys;
use beside::wrapper::Config;
use daemon::key;
use daemon::settings::{Problems, Values};

/// `None` for any other subcommand, and if there is a problem.
pub(super) fn wrapper(values: &Values, problems: &mut Problems) -> Option<Config> {
    if !values.knows(key!("beside.listen")) {
        return None;
    }

    for required in [key!("beside.service"), key!("beside.data"), key!("beside.secret-file")] {
        if !values.is_set(required) {
            problems.report(values, required, "is required");
        }
    }

    let keys = Keys::read(&values.opt_path(key!("beside.secret-file"))?)
        .map_err(|error| problems.report(values, key!("beside.secret-file"), error.to_string()));

    Some(Config {
        listen: values.opt_address(key!("beside.listen"))?,
        service: values.opt_address(key!("beside.service"))?.to_string(),
        data: values.opt_path(key!("beside.data"))?,
        keys: keys.ok()?,
        service_syncs: values.switch(key!("beside.service-syncs")),
        version: values.opt_text(key!("beside.service-version")),
        drain_timeout: values.opt_duration(key!("drain-timeout"))?,
        stop_timeout: values.opt_duration(key!("beside.stop-timeout"))?,
    })
}
