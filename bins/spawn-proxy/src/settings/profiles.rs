//! The profiles: settings for known services. This is the only code that names any.

use std::io::Write;

use daemon::Failure;

macro_rules! profiles {
    ($($name:literal),*) => {
        /// The name and the text of each profile.
        pub const FILES: &[(&str, &str)] = &[$(($name, include_str!(concat!("../../profiles/", $name, ".toml")))),*];
        pub(super) const NAMES: [&str; FILES.len()] = [$($name),*];
    };
}

profiles!(
    "caldav",
    "couchdb",
    "django",
    "git",
    "influxdb",
    "meilisearch",
    "pushgateway",
    "registry",
    "webdav"
);

/// Prints a profile; without a name, the first line of each.
///
/// # Errors
/// If there is no such profile, or `out` fails.
pub fn print(name: Option<&str>, out: &mut impl Write) -> anyhow::Result<()> {
    let Some(name) = name else {
        for (name, text) in FILES {
            writeln!(out, "{name:12} {}", text.lines().next().unwrap_or_default().trim_start_matches("# "))?;
        }
        return Ok(());
    };
    let Some((_, text)) = FILES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) else {
        return Err(Failure::configuration(format!(
            "'{name}' is not a profile: use one of {}",
            NAMES.join(", ")
        ))
        .into());
    };
    Ok(out.write_all(text.as_bytes())?)
}
