//! `members`: prints the members and the quorum, as the running node sees them.

use std::io::Write;
use std::time::{Duration, SystemTime};

use daemon::Failure;
use daemon::cli::ask_running;
use daemon::settings::{Loaded, Values, key};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::api::access::Password;

/// Lifetime of a token that this command makes for itself.
const TOKEN_LASTS: Duration = Duration::from_secs(60);

/// Asks the node that runs with these settings, and prints a table, or one line of JSON with `--json`.
///
/// # Errors
/// When the node does not answer, or refuses.
pub fn run(loaded: &Loaded, to: &mut impl Write) -> anyhow::Result<()> {
    let names = get(loaded, "/api/v1/cluster")?;
    let name = names[0].as_str().unwrap_or_default();
    let status = get(loaded, &format!("/api/v1/cluster/{}", utf8_percent_encode(name, NON_ALPHANUMERIC)))?;
    let peers = || status["nodes"].as_object().into_iter().flatten();
    let members: Vec<_> =
        peers().filter(|(_, peer)| peer["status"] == "Online").map(|(name, _)| name).collect();
    let text = if loaded.values().switch(key!("json")) {
        let state =
            json!({ "node": name, "quorum": status["quorum"], "members": members, "nodes": status["nodes"] });
        format!("{state}\n")
    } else {
        let has = if status["quorum"] == true { "has a quorum" } else { "has no quorum" };
        let (online, all) = (members.len() + 1, peers().count() + 1);
        let rows = peers()
            .map(|(_, peer)| ["name", "status", "addr", "error"].map(|key| peer[key].as_str().unwrap_or("")));
        let rows: Vec<_> = [[name, "Online", "(this node)", ""]].into_iter().chain(rows).collect();
        format!("{name} {has}: {online} of {all} configured nodes are online\n{}", daemon::columns(&rows))
    };
    match to.write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::running(format!("standard output: {error}")).into())
        }
        _ => Ok(()),
    }
}

/// The `data` of a route.
fn get(loaded: &Loaded, path: &str) -> anyhow::Result<Value> {
    let mut answer = ask_running(loaded, "GET", path, None)?;
    // Only now: over loopback anybody may read, also a user who may not read the secrets.
    if answer.status == "401" {
        answer = ask_running(loaded, "GET", path, Some(&token(loaded.values())?))?;
    }
    let mut json: Value = serde_json::from_str(&answer.body).unwrap_or_default();
    if json["success"] != true {
        let why = json["error"].as_str().unwrap_or("the answer is not that of cluster-node's API");
        return Err(Failure::running(format!("cannot get the members ({}): {why}", answer.status)).into());
    }
    Ok(json["data"].take())
}

/// The configured token, or else one that is signed as a login's is, so that the password stays here.
fn token(values: &Values) -> anyhow::Result<Zeroizing<String>> {
    let unreadable = |error: text_file::Error| Failure::configuration(error.to_string());
    if let Some(path) = values.opt_path(key!("api.token-file")) {
        return Ok(text_file::secret::token(&path).map_err(unreadable)?);
    }
    let path = values.opt_path(key!("api.secret-file")).or_else(|| values.opt_path(key!("secret-file")));
    let path = path.ok_or_else(|| {
        Failure::running("the node requires a login here: give its --config, --api-token-file or secret file")
    })?;
    let password = Password::new(&text_file::secret::read(&path).map_err(unreadable)?, false)?;
    Ok(password.token("members", SystemTime::now(), TOKEN_LASTS)?.0.into())
}
