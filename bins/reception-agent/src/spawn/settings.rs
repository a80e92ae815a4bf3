//! Parses and validates the `[[spawn]]` tables.

use std::path::Path;

use daemon::http::Token;
use daemon::settings::{Key, Problems, Row, Values, key, read_as};
use http::Uri;
use http_fetch::Tls;
use reception::Name;

use super::SpawnSpec;
use super::api::Api;
use super::plan::OnLeave;
use crate::render::settings::held_rule;
use crate::tags;

/// Parses the proxies to keep in sync. Returns `None` after reporting to `problems`.
pub fn specs(values: &Values, problems: &mut Problems) -> Option<Vec<SpawnSpec>> {
    let (mut specs, mut good) = (Vec::<SpawnSpec>::new(), true);
    for row in values.tables(key!("spawn")) {
        let Row::Table(row) = row else {
            problems.at(&row.place(), "write it as a table: [[spawn]] with service and api");
            good = false;
            continue;
        };
        let Some(spec) = spec(row, problems) else {
            good = false;
            continue;
        };
        let message = format!("another [[spawn]] already manages {:?} at {}", spec.service, spec.api);
        match specs.iter().find(|other| other.service == spec.service && other.api == spec.api) {
            None => specs.push(spec),
            // A killed and restarted proxy is listed twice in the store for a while, so a generated
            // configuration can repeat it.
            Some(other) if *other == spec => {
                problems.warn(
                    row,
                    key!("api"),
                    format!("{message}, with the same settings: ignoring the duplicate"),
                );
            }
            Some(_) => {
                problems.report(row, key!("api"), format!("{message}, with different settings: keep one"));
                good = false;
            }
        }
    }
    good.then_some(specs)
}

fn spec(row: &Values, problems: &mut Problems) -> Option<SpawnSpec> {
    let service = service(row, problems);
    let tags = tags::read(row, key!("tags"), problems);
    let api = api(row, problems);
    let tls = tls(row, problems, api.as_deref().is_some_and(|api| api.starts_with("https")));
    let token_file = row.opt_path(key!("token_file"));
    let token = token_file.as_deref().map_or(Ok(()), |path| Token::read(path).map(|_| ()));
    if let Err(error) = &token {
        problems.report(row, key!("token_file"), error.clone());
    }
    let on_leave = on_leave(row, problems);
    let held = held_rule(row)?;
    let (api, tls) = (api?, tls?);
    if let Err(error) = Api::new(&api, tls.as_ref(), None) {
        problems.report(row, key!("api"), error.to_string());
        return None;
    }
    token.ok()?;
    Some(SpawnSpec { service: service?, tags: tags?, api, token_file, tls, on_leave: on_leave?, held })
}

fn service(row: &Values, problems: &mut Problems) -> Option<String> {
    let Some(name) = row.opt_text(key!("service")) else {
        problems.report(
            row,
            key!("service"),
            "'service' is required: the service whose instances become nodes",
        );
        return None;
    };
    Name::new(&name).map_err(|error| problems.report(row, key!("service"), error.to_string())).ok()?;
    Some(name)
}

fn api(row: &Values, problems: &mut Problems) -> Option<String> {
    let Some(text) = row.opt_text(key!("api")) else {
        problems.report(
            row,
            key!("api"),
            "'api' is required: the address of a spawn-proxy's API, http://HOST:PORT",
        );
        return None;
    };
    let sound = |uri: &Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.authority().is_some_and(|authority| !authority.as_str().contains('@'))
            && uri.query().is_none()
    };
    match text.parse::<Uri>() {
        Ok(uri) if sound(&uri) => Some(text.trim_end_matches('/').to_owned()),
        _ => {
            problems.report(
                row,
                key!("api"),
                format!("'{text}' is not a valid API address: use http://HOST:PORT or https://HOST:PORT"),
            );
            None
        }
    }
}

/// `None` if the settings are invalid; `Some(None)` for plain HTTP.
#[expect(clippy::option_option, reason = "the outer one says whether the configuration is usable")]
fn tls(row: &Values, problems: &mut Problems, https: bool) -> Option<Option<Tls>> {
    let mut good = true;
    let mut read = |key: Key<read_as::Path>| {
        let path = row.opt_path(key)?;
        let bytes = http_fetch::pem::read(&path);
        if let Err(error) = &bytes {
            problems.report(row, key.untyped(), format!("{}: {error}", path.display()));
            good = false;
        }
        bytes.ok()
    };
    let (ca, certificate, key) = (read(key!("ca_file")), read(key!("cert_file")), read(key!("key_file")));
    for (key, other) in [(key!("cert_file"), key!("key_file")), (key!("key_file"), key!("cert_file"))] {
        if row.is_set(key) && !row.is_set(other) {
            problems.report(row, key, format!("requires '{other}'"));
            good = false;
        }
    }
    if !https {
        for key in
            [key!("ca_file"), key!("cert_file"), key!("key_file")].into_iter().filter(|key| row.is_set(*key))
        {
            problems.report(row, key, "requires an 'api' that begins with https://");
            good = false;
        }
        return good.then_some(None);
    }
    good.then_some(Some(Tls { ca, client: certificate.zip(key) }))
}

fn on_leave(row: &Values, problems: &mut Problems) -> Option<OnLeave> {
    let after = row.opt_duration(key!("delete_after"))?;
    if row.opt_choice(key!("on_leave"))? == "delete" {
        return Some(OnLeave::Delete { after });
    }
    if row.is_set(key!("delete_after")) {
        problems.report(row, key!("delete_after"), "requires on_leave = \"delete\"");
        return None;
    }
    Some(OnLeave::Maintenance)
}

/// Extra checks for `--check-config`: warns about world-readable token and key files.
pub fn check(values: &Values, problems: &mut Problems) {
    for row in values.tables(key!("spawn")) {
        let Row::Table(row) = row else { continue };
        for key in [key!("token_file"), key!("key_file")] {
            if row.opt_path(key).is_some_and(|path| is_open(&path)) {
                problems.warn(row, key.untyped(), "is world-readable: run chmod 600");
            }
        }
    }
}

fn is_open(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    path.metadata().is_ok_and(|meta| meta.mode() & 0o004 != 0)
}

#[cfg(test)]
mod tests;
