//! What `join` says to the machine that has made its token: one line of JSON each way, on a connection of its own.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, bail};
use secret_tls::{ConnectError, SharedKeys};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::certificates::Authority;
use crate::requirements::Requirements;
use crate::token::Token;

pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Describing a service reads its whole directory tree.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
const LONGEST_LINE: u64 = 4 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The address with which the machine joins.
    pub(crate) machine: IpAddr,
    pub(crate) step: Step,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Gets an [`Offer`].
    Describe,
    /// Uses the token, and gets the [`Secrets`].
    Admit,
    /// The machine has joined.
    Joined { is_witness: bool },
    /// Gets the [`Stage`].
    Progress,
}

/// All that a machine needs to find out whether it can join.
#[derive(Serialize, Deserialize)]
pub(crate) struct Offer {
    /// The inviter's settings file.
    pub(crate) settings: String,
    pub(crate) requirements: Requirements,
    /// The machines that have a member of the group's own store.
    pub(crate) seated: Vec<IpAddr>,
    /// The machines that respond.
    pub(crate) alive: Vec<IpAddr>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Secrets {
    pub(crate) secret: String,
    pub(crate) authority: Option<Authority>,
}

/// How far a group has come since `setup`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The service runs as before, until more machines have joined.
    Waiting,
    /// Its data is being moved under the runner.
    Switching,
    /// That has failed for this reason, and the service runs as before.
    Failed(String),
    Switched,
}

pub(crate) async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> anyhow::Result<()> {
    stream.write_all(format!("{}\n", serde_json::to_string(message)?).as_bytes()).await?;
    Ok(stream.flush().await?)
}

pub(crate) async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> anyhow::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(LONGEST_LINE)).read_line(&mut line).await?;
    serde_json::from_str(&line).context("cannot read the message: run the same version on all machines")
}

/// The end of `join`.
pub(crate) struct Inviter {
    token: Token,
    keys: SharedKeys,
    machine: IpAddr,
}

impl Inviter {
    pub(crate) fn new(token: Token, machine: IpAddr) -> anyhow::Result<Self> {
        Ok(Self { keys: token.keys()?, token, machine })
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.token.address.ip()
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, step: Step) -> anyhow::Result<T> {
        let connect = async {
            self.keys.connect(TcpStream::connect(self.token.address).await.map_err(ConnectError::Io)?).await
        };
        let connected = timeout(HANDSHAKE_TIMEOUT, connect)
            .await
            .unwrap_or_else(|late| Err(ConnectError::Io(late.into())));
        let mut stream = connected.map_err(|error| self.explain(error))?;

        send(&mut stream, &Request { machine: self.machine, step }).await?;
        let response = timeout(RESPONSE_TIMEOUT, receive::<Result<T, String>>(&mut stream)).await;
        match response.with_context(|| format!("{} does not respond", self.ip()))?? {
            Ok(value) => Ok(value),
            Err(refusal) => bail!(refusal),
        }
    }

    fn explain(&self, error: ConnectError) -> anyhow::Error {
        let address = self.token.address;
        let advice = "get a new one with `standby-runner token`";
        match error {
            _ if self.token.has_expired(SystemTime::now()) => anyhow!("the token has expired: {advice}"),
            ConnectError::OtherSecret => {
                anyhow!("{} has another token now: use that one, or {advice}", address.ip())
            }
            ConnectError::OtherProtocol(how) => {
                anyhow!("another program listens on {address} ({how}): {advice}")
            }
            ConnectError::Io(error) => {
                anyhow!(
                    "cannot reach {address} ({error}): check that the machine is up, and that no firewall closes that port"
                )
            }
        }
    }
}
