//! Reads the settings for comparing reads.

use daemon::settings::{Problems, Values, key};
use http::HeaderName;

use super::rules::check_prefix;
use crate::config::VerifyConfig;

/// The configuration for comparing reads; `None` if a problem was reported.
pub(super) fn verify(values: &Values, problems: &mut Problems) -> Option<VerifyConfig> {
    let share = values.opt_number(key!("reads.verify"))?;
    if !(0.0..=1.0).contains(&share) {
        let message = format!("{share} is out of range: use a fraction from 0 to 1, such as 0.01");
        problems.report(values, key!("reads.verify"), message);
        return None;
    }
    let headers = values.texts(key!("reads.verify-headers")).into_iter().map(|name| {
        let parsed = HeaderName::try_from(&name);
        parsed.map_err(|_| {
            problems.report(values, key!("reads.verify-headers"), format!("'{name}' is not a header"))
        })
    });
    let headers = headers.collect::<Result<_, _>>().ok()?;
    let except = values.texts(key!("reads.verify-except"));
    if let Some(odd) = except.iter().find(|path| !path.starts_with('/')) {
        problems.report(values, key!("reads.verify-except"), format!("'{odd}' does not begin with a slash"));
        return None;
    }
    for prefix in &except {
        check_prefix(values, key!("reads.verify-except"), prefix, false, problems);
    }
    Some(VerifyConfig { share, headers, except })
}
