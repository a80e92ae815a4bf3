//! `spawn-proxy status`: prints the running proxy's `/status`.

use std::io::Write;

use anyhow::ensure;
use daemon::Failure;
use daemon::cli::{ask_running, unit_status};
use daemon::settings::{Loaded, key};
use serde_json::Value;
use terminal_text::printable;

/// The exit code for a service that is not running, as in `systemctl status`.
const NOT_RUNNING: u8 = 3;

pub(crate) fn print(loaded: &Loaded, out: &mut impl Write) -> anyhow::Result<()> {
    let status = fetch(loaded);
    let parts =
        status.as_ref().ok().and_then(|status| status["parts"].as_array()).cloned().unwrap_or_default();
    // Scripts use the bare word for the state of the unit. Among several proxies, that 0 would be a dangerous answer.
    if std::env::args_os().len() == 2
        && !parts.iter().any(|part| part["kind"] == "redis")
        && let Some(of_unit) = unit_status(loaded.program())
    {
        tracing::warn!(
            "`status` for the unit is deprecated: use `service status`, or add --config for the state of the nodes"
        );
        return Ok(of_unit?);
    }
    let status = status?;
    let rows = parts.iter().map(|part| ["kind", "name", "state", "detail"].map(|key| text(&part[key])));
    let rows: Vec<_> = [["PART", "ADDRESS", "STATE", ""]].into_iter().chain(rows).collect();
    writeln!(out, "{}\n{}", daemon::columns(&rows), printable(text(&status["advice"])))?;
    ensure!(status["can_lose_a_machine"] == true, Failure::silent(1));
    Ok(())
}

fn fetch(loaded: &Loaded) -> Result<Value, Failure> {
    let ask = |token| {
        ask_running(loaded, "GET", "/status", token)
            .map_err(|why| Failure::code(NOT_RUNNING, why.to_string()))
    };
    let mut answer = ask(None)?;
    // Only now, since a user who may not read the token may still be allowed to look.
    if answer.status == "401" {
        let needed = || {
            Failure::configuration(
                "the API requires a login: give the proxy and this command --api-token-file",
            )
        };
        let token =
            text_file::secret::token(&loaded.values().opt_path(key!("api.token-file")).ok_or_else(needed)?);
        answer = ask(Some(&token.map_err(|error| Failure::configuration(error.to_string()))?))?;
    }
    let mut json: Value = serde_json::from_str(&answer.body).unwrap_or_default();
    let data = json.get_mut("data").map(Value::take).unwrap_or(json);
    match answer.status.as_str() {
        "200" => Ok(data),
        "404" => {
            Err(Failure::running("the proxy or its leader is of an earlier version, which has no /status"))
        }
        code => Err(Failure::running(format!(
            "cannot get the status (HTTP {code}): {}. {}",
            text(&data["message"]),
            text(&data["info"])
        ))),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
