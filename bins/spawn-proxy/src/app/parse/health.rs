//! Reads the settings of health checks.

use daemon::settings::{Problems, Values, key};
use http::uri::PathAndQuery;
use http::{HeaderValue, Uri};
use regex::bytes::Regex;

use crate::config::HealthConfig;
use crate::upstream::headers::is_host;

/// The configuration of health checks; `None` if a problem was reported.
pub(super) fn health(values: &Values, problems: &mut Problems) -> Option<HealthConfig> {
    let (target, host) = check_target(values, problems)?;
    let regexp = match values
        .opt_text(key!("health-check.regexp"))
        .filter(|text| !text.is_empty())
        .map(|text| Regex::new(&text))
    {
        None => None,
        Some(Ok(regexp)) => Some(regexp),
        Some(Err(error)) => {
            problems.report(values, key!("health-check.regexp"), error.to_string());
            return None;
        }
    };
    let state_target = values.opt_text(key!("health-check.state-url")).filter(|path| !path.is_empty());
    if let Some(odd) =
        state_target.as_ref().filter(|path| !path.starts_with('/') || path.parse::<PathAndQuery>().is_err())
    {
        problems.report(
            values,
            key!("health-check.state-url"),
            format!("'{odd}' is not a path: write one such as /checksum"),
        );
        return None;
    }
    Some(HealthConfig {
        state_target: state_target.map(Into::into),
        interval: values.opt_duration(key!("health-check.seconds"))?,
        timeout: values.opt_duration(key!("health-check.timeout"))?,
        failures: values.opt_integer(key!("health-check.failures"))?,
        target,
        host,
        strict: values.is_set(key!("health-check.url")),
        regexp,
        last_resort: values
            .is_set(key!("health-check.last-resort"))
            .then(|| values.switch(key!("health-check.last-resort"))),
    })
}

/// The path that health checks request, and the host if one is configured.
fn check_target(values: &Values, problems: &mut Problems) -> Option<(Uri, Option<HeaderValue>)> {
    let url = values.opt_text(key!("health-check.url"))?;
    let uri = if url.is_empty() { Ok(Uri::from_static("/")) } else { url.parse::<Uri>() };
    let usable = |uri: &Uri| match uri.scheme_str() {
        None => uri.path().starts_with('/') && uri.authority().is_none(),
        Some(scheme) => ["http", "https"].contains(&scheme),
    };
    let Some(uri) = uri.ok().filter(usable) else {
        let message = format!("'{url}' is neither a path nor a URL: write /health or http://HOST/health");
        problems.report(values, key!("health-check.url"), message);
        return None;
    };
    let in_url = uri.authority().map(|host| (key!("health-check.url"), host.to_string()));
    let named = values.opt_text(key!("health-check.host")).filter(|host| !host.is_empty());
    let host = match named.map(|host| (key!("health-check.host"), host)).or(in_url) {
        None => None,
        Some((_, host)) if is_host(host.as_bytes()) => HeaderValue::try_from(host).ok(),
        Some((key, host)) => {
            problems.report(values, key, format!("'{host}' is not a host: write NAME or NAME:PORT"));
            return None;
        }
    };
    Some((uri.path_and_query().map_or("/", PathAndQuery::as_str).parse().ok()?, host))
}
