//! Lets a subcommand ask the node that runs with the same settings.

use std::io::Write;
use std::time::{Duration, SystemTime};

use daemon::Failure;
use daemon::cli::{ApiRequest, call_running};
use daemon::settings::{Loaded, Values, key};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use terminal_text::printable_lines;
use zeroize::Zeroizing;

use crate::api::access::Password;

/// Lifetime of a token that a command makes for itself.
const TOKEN_LASTS: Duration = Duration::from_secs(60);

/// The running node.
pub struct Client<'a> {
    loaded: &'a Loaded,
    /// The subcommand, for messages and the node's log.
    command: &'static str,
    /// The node's name.
    pub name: String,
}

impl<'a> Client<'a> {
    /// # Errors
    /// When the node does not respond, or refuses.
    pub fn connect(loaded: &'a Loaded, command: &'static str) -> anyhow::Result<Self> {
        let client = Self { loaded, command, name: String::new() };
        let names =
            client.data(ApiRequest { method: "GET", path: "/api/v1/cluster", ..ApiRequest::default() })?;
        Ok(Self { name: names[0].as_str().unwrap_or_default().to_owned(), ..client })
    }

    /// The `data` of a route below the node's name.
    ///
    /// # Errors
    /// When the node does not respond, or refuses.
    pub fn call(&self, call: ApiRequest<'_>) -> anyhow::Result<Value> {
        self.data(ApiRequest {
            path: &format!("/api/v1/cluster/{}{}", encoded(&self.name), call.path),
            ..call
        })
    }

    fn data(&self, call: ApiRequest<'_>) -> anyhow::Result<Value> {
        let mut answer = call_running(self.loaded, &call)?;
        // Only now: a trusted local user may read without being allowed to read the secrets.
        if answer.status == 401 {
            let token = token(self.loaded.values(), self.command)?;
            answer = call_running(self.loaded, &ApiRequest { token: Some(&token), ..call })?;
        }

        let mut json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        if json["success"] != true {
            let why = json["error"].as_str().unwrap_or("the response is not from cluster-node's API");
            return Err(Failure::running(format!(
                "the node refuses `{}` ({}): {why}",
                self.command,
                answer.status.as_u16()
            ))
            .into());
        }
        Ok(json["data"].take())
    }
}

/// As part of a URL.
pub fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// # Errors
/// When the output cannot be written, unless its reader has only stopped reading.
pub fn print(text: &str, to: &mut impl Write) -> anyhow::Result<()> {
    match to.write_all(printable_lines(text).as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::running(format!("standard output: {error}")).into())
        }
        _ => Ok(()),
    }
}

/// The configured token, or else one that is signed as a login's is, so that the password stays here.
fn token(values: &Values, user: &str) -> anyhow::Result<Zeroizing<String>> {
    let unreadable = |error: text_file::Error| Failure::configuration(error.to_string());
    if let Some(path) = values.opt_path(key!("api.token-file")) {
        return Ok(text_file::secret::token(&path).map_err(unreadable)?);
    }
    let path = values.opt_path(key!("api.secret-file")).or_else(|| values.opt_path(key!("secret-file")));
    let path = path.ok_or_else(|| {
        Failure::running("the node requires a login here: give its --config, --api-token-file or secret file")
    })?;
    let password = Password::new(&text_file::secret::read(&path).map_err(unreadable)?, false)?;
    Ok(password.token(user, SystemTime::now(), TOKEN_LASTS)?.0.into())
}
