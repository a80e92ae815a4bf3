//! Calls the API of the proxy that runs with the caller's settings.

use std::cell::OnceCell;
use std::time::Duration;

use daemon::Failure;
use daemon::cli::{Answer, ApiRequest, call_running};
use daemon::settings::{Loaded, key};
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::status_report::{Report, check_release};

/// The exit code for a service that is not running, as in `systemctl status`.
const NOT_RUNNING: u8 = 3;

pub(super) struct Client<'a> {
    loaded: &'a Loaded,
    /// Read only once the API asks for it, since a user who may not read the token may still be allowed to look.
    token: OnceCell<Zeroizing<String>>,
}

/// A response without its envelope.
struct Response {
    status: StatusCode,
    data: Value,
}

#[derive(Deserialize)]
struct List<T> {
    results: Vec<T>,
}

impl<'a> Client<'a> {
    pub(super) fn new(loaded: &'a Loaded) -> Self {
        Self { loaded, token: OnceCell::new() }
    }

    pub(super) fn status(&self) -> Result<Report, Failure> {
        let response = self.send(ApiRequest { method: "GET", path: "/status", ..ApiRequest::default() })?;
        if [StatusCode::OK, StatusCode::NOT_FOUND].contains(&response.status) {
            check_release(&response.data).map_err(|too_old| Failure::running(too_old.to_string()))?;
        }
        response.parse("get the status")
    }

    pub(super) fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, Failure> {
        let response = self.send(ApiRequest { method: "GET", path, ..ApiRequest::default() })?;
        let list: List<T> = response.parse(&format!("get {path}"))?;
        Ok(list.results)
    }

    /// Makes a change, whose response may take `wait` longer than usual. `purpose` completes "cannot ...".
    pub(super) fn change(
        &self,
        purpose: &str,
        method: &str,
        path: &str,
        body: &str,
        wait: Duration,
    ) -> Result<Value, Failure> {
        self.send(ApiRequest { method, path, body: body.as_bytes(), wait, token: None })?.parse(purpose)
    }

    fn send(&self, request: ApiRequest<'_>) -> Result<Response, Failure> {
        let mut answer = self.send_once(request)?;
        if answer.status == StatusCode::UNAUTHORIZED && self.token.get().is_none() {
            let token = self.read_token()?;
            self.token.get_or_init(|| token);
            answer = self.send_once(request)?;
        }

        let mut json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let data = json.get_mut("data").map(Value::take).unwrap_or(json);
        Ok(Response { status: answer.status, data })
    }

    fn send_once(&self, request: ApiRequest<'_>) -> Result<Answer, Failure> {
        let token = self.token.get().map(|token| token.as_str());
        call_running(self.loaded, &ApiRequest { token, ..request })
            .map_err(|why| Failure::code(NOT_RUNNING, why.to_string()))
    }

    fn read_token(&self) -> Result<Zeroizing<String>, Failure> {
        let Some(file) = self.loaded.values().opt_path(key!("api.token-file")) else {
            return Err(Failure::configuration(
                "the API requires a login: give the proxy and this command --api-token-file",
            ));
        };
        text_file::secret::token(&file).map_err(|error| Failure::configuration(error.to_string()))
    }
}

impl Response {
    fn parse<T: DeserializeOwned>(self, purpose: &str) -> Result<T, Failure> {
        if !self.status.is_success() {
            let message = self.data["message"].as_str().unwrap_or_default();
            let info = self.data["info"].as_str().unwrap_or_default();
            return Err(Failure::running(format!(
                "cannot {purpose} (HTTP {}): {message}. {info}",
                self.status.as_u16()
            )));
        }

        serde_json::from_value(self.data).map_err(|error| {
            Failure::running(format!(
                "cannot {purpose}, because the response is not understood ({error}): use the proxy's version of this command"
            ))
        })
    }
}
