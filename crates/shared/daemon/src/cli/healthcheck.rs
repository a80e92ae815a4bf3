//! The `healthcheck` subcommand: queries the running daemon's `/readyz`.
use super::running::{Answer, OwnApi};
use super::unused::keys_that_locate_api;
use crate::error::Failure;
use crate::settings::{Address, Flags, Loaded, Program, Values};

/// Refuses a mistyped address. The default would take its place, and another daemon might answer there.
pub(super) fn check_flags(program: &'static Program, flags: &Flags) -> Result<(), Failure> {
    let keys = keys_that_locate_api(program);
    let mut used = flags.clone();
    used.texts.retain(|key, _| keys.contains(key));

    let problems = Loaded::flag_problems(program, None, &used);
    if problems.is_empty() { Ok(()) } else { Err(Failure::usage(problems.to_string().replace('\n', "; "))) }
}

/// Asks the daemon whether it is ready. Returns a line for stdout if it is, and a failure otherwise.
pub(super) fn check(program: &Program, values: &Values) -> Result<String, Failure> {
    let api = OwnApi::find(program, values)?;
    interpret(&api.address, &api.ask("GET", "/readyz", None)?)
}

fn interpret(address: &Address, Answer { status, body, .. }: &Answer) -> Result<String, Failure> {
    let report: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let all = report["conditions"].as_array().cloned().unwrap_or_default();
    let failed: Vec<String> = all
        .iter()
        .filter(|condition| condition["ok"] == false)
        .map(|condition| format!("{}: {}", text(&condition["name"]), text(&condition["detail"])))
        .collect();
    let reasons = if failed.is_empty() { String::new() } else { format!(" ({})", failed.join("; ")) };
    match status.as_u16() {
        200 if report["conditions"].is_array() => Ok(format!("ready{reasons}\n")),
        503 => Err(Failure::running(format!("not ready{reasons}"))),
        _ => {
            Err(Failure::running(format!("{address} is not this daemon's API: it responded with '{status}'")))
        }
    }
}

fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or("")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interpreted(status: u16, body: &'static str) -> Result<String, String> {
        let answer =
            Answer { status: status.try_into().unwrap(), headers: Default::default(), body: body.into() };
        interpret(&Address::new("h", 1), &answer).map_err(|failure| failure.to_string())
    }

    #[test]
    fn health_is_reported_in_one_line() {
        assert_eq!(interpreted(200, r#"{"ready":true,"conditions":[]}"#).unwrap(), "ready\n");

        let detail = r#"{"conditions":[{"name":"log","ok":false,"detail":"full"},{"name":"x","ok":true}]}"#;
        assert_eq!(interpreted(200, detail).unwrap(), "ready (log: full)\n");
        assert_eq!(interpreted(503, detail).unwrap_err(), "not ready (log: full)");
        assert!(interpreted(200, "hello").unwrap_err().contains("not this daemon's API"));
    }
}
