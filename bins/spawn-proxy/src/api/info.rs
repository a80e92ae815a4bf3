//! `/info`: the release of this program, and the host that it runs on.

use std::time::UNIX_EPOCH;

use jiff::Timestamp;
use proc_info::Process;
use serde_json::{Value, json};

use super::RequestContext;
use crate::auth::Auth;

/// The JSON that clients of the legacy program expect, plus `auth`, which says how users log in.
pub(super) fn info(auth: &Auth, context: &RequestContext<'_>) -> Value {
    let mut info = program();
    info["auth"] = json!({
        "type": auth.kind(),
        "user": context.caller.session().map(|session| session.person.uid.as_str()),
        "token": context.guard.token.is_some(),
    });
    info
}

fn program() -> Value {
    let (memory, threads) = process();
    json!({ "Spawn Sync Service": {
        "Host": rustix::system::uname().nodename().to_string_lossy(),
        "Release": { "Date": release_date(), "Number": env!("CARGO_PKG_VERSION") },
        "Runtime": {
            "CPU": std::thread::available_parallelism().map_or(1, usize::from),
            "Compiler": concat!("rust ", env!("CARGO_PKG_RUST_VERSION"), " or newer"),
            "Memory": memory,
            "Threads": threads,
        },
    }})
}

/// The modification time of the executable. No date is compiled in, so that builds are reproducible.
fn release_date() -> Option<String> {
    let written = std::env::current_exe().ok()?.metadata().ok()?.modified().ok()?;
    let seconds = written.duration_since(UNIX_EPOCH).ok()?.as_secs();
    Some(Timestamp::from_second(i64::try_from(seconds).ok()?).ok()?.to_string())
}

/// Resident memory, formatted as in the legacy program, and the number of threads.
fn process() -> (String, u64) {
    let status = Process::Own.status();
    let kilobytes = status.as_ref().and_then(|status| status.vmrss).unwrap_or_default();
    (format!("{:.2}MB", kilobytes as f64 / 1024.0), status.map_or(1, |status| status.threads))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_a_value_of_its_kind() {
        let info = &program()["Spawn Sync Service"];
        assert!(info["Host"].as_str().is_some_and(|host| !host.is_empty()));
        assert!(info["Release"]["Date"].as_str().unwrap().ends_with('Z'));
        assert!(info["Runtime"]["CPU"].as_u64() > Some(0) && info["Runtime"]["Threads"].as_u64() > Some(0));
        let memory = info["Runtime"]["Memory"].as_str().unwrap();
        assert!(memory.strip_suffix("MB").unwrap().parse::<f64>().unwrap() > 0.0, "{memory}");
    }
}
