//! Calls wrappers.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use http::Request;
use http_body::Body;
use http_body_util::{BodyExt, Limited};
use http_fetch::{Fetch, Limits};

use crate::Keys;
use crate::protocol::{Command, Report};

const LONGEST_RESPONSE: usize = 64 << 10;

/// A client for any number of wrappers. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Remote(Fetch);

impl Remote {
    /// Connects to none yet.
    pub fn new(keys: &Keys) -> Self {
        let limits = Limits { body: LONGEST_RESPONSE, ..Limits::default() };
        Self(Fetch::with_tls_config((*keys.client_config()).clone(), limits))
    }

    /// Has the wrapper at `HOST:PORT` carry out a command.
    ///
    /// # Errors
    /// If it refuses, fails, or does not respond in time.
    pub async fn call(&self, address: &str, command: &Command, within: Duration) -> anyhow::Result<Report> {
        let response = self.0.send(request(address, command)?, within).await?;
        ensure!(response.status.is_success(), "{}", response.excerpt());

        serde_json::from_slice(&response.body).map_err(|error| {
            anyhow!("its report is not understood ({error}): run the same release everywhere")
        })
    }

    /// Like [`Self::call`], for [`Command::Send`].
    pub(crate) async fn archive(
        &self,
        address: &str,
        command: &Command,
        within: Duration,
    ) -> anyhow::Result<impl Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + Unpin + use<>>
    {
        let response = self.0.stream(request(address, command)?, within).await?;
        if response.status().is_success() {
            return Ok(response.into_body());
        }

        let reason = Limited::new(response.into_body(), LONGEST_RESPONSE).collect();
        let reason = tokio::time::timeout(within, reason).await?.map_err(|error| anyhow!(error))?;
        Err(anyhow!("{}", String::from_utf8_lossy(&reason.to_bytes())))
    }
}

fn request(address: &str, command: &Command) -> anyhow::Result<Request<Bytes>> {
    let body = serde_json::to_vec(command)?;
    Ok(Request::post(format!("https://{address}/")).body(body.into())?)
}
