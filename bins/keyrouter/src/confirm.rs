//! `keyrouter confirm-empty`: tells the running daemon to drop the nodes that `--hold-empty` keeps.

use std::io::Write;

use daemon::cli::ask_running;
use daemon::{Failure, Start};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::config::Config;

/// Sends one request for each of `services`, and writes the results to `to`.
///
/// # Errors
/// Stops at the first rejected request, with the daemon's error message.
pub fn run(start: &Start<Config>, services: &[String], to: &mut impl Write) -> anyhow::Result<()> {
    let token = match &start.config.token_file {
        Some(path) => {
            Some(text_file::secret::token(path).map_err(|error| Failure::configuration(error.to_string()))?)
        }
        None => None,
    };
    for service in services {
        let path = format!("/confirm-empty/{}", utf8_percent_encode(service, NON_ALPHANUMERIC));
        let answer = ask_running(&start.loaded, "POST", &path, token.as_ref().map(|token| token.as_str()))?;
        let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        if answer.status != 200 {
            let error = match (answer.status.as_u16(), &token) {
                (401, None) => "the daemon requires a token: give its file with --api-token-file",
                (401, Some(_)) => "the token in --api-token-file is not the daemon's",
                _ => json["error"].as_str().unwrap_or("the response is not from keyrouter's API"),
            };
            return Err(
                Failure::running(format!("not confirmed ({}): {error}", answer.status.as_u16())).into()
            );
        }
        writeln!(to, "{service}: {} nodes", json["nodes"])?;
    }
    Ok(())
}
