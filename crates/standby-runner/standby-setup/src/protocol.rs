//! What `join` says to the machine that has made its token: one line of JSON each way, on a connection of its own.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, bail};
use secret_tls::{ConnectError, SharedKeys};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::certificates::Authority;
use crate::requirements::Requirements;
use crate::token::Token;

pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Describing a service reads its whole directory tree.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
const LONGEST_RESTART: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(250);
const LONGEST_LINE: u64 = 4 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The address with which the machine joins.
    pub(crate) machine: IpAddr,
    pub(crate) step: Step,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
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

        let exchange = async {
            send(&mut stream, &Request { machine: self.machine, step }).await?;
            timeout(RESPONSE_TIMEOUT, receive::<Result<T, String>>(&mut stream)).await?
        };
        match exchange.await.context(NoResponse(format!("{} does not respond", self.ip())))? {
            Ok(value) => Ok(value),
            Err(refusal) => bail!(refusal),
        }
    }

    /// Also outlasts a restart of the other end. Every step can be repeated.
    pub(crate) async fn ask_patiently<T: DeserializeOwned>(&self, step: Step) -> anyhow::Result<T> {
        let began = Instant::now();
        loop {
            match self.ask(step).await {
                Err(error) if error.is::<NoResponse>() && began.elapsed() < LONGEST_RESTART => {
                    sleep(RETRY).await
                }
                result => return result,
            }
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
            ConnectError::Io(error) => anyhow::Error::new(NoResponse(format!(
                "cannot reach {address} ({error}): check that the machine is up, and that no firewall closes that port"
            ))),
        }
    }
}

/// An error after which another attempt may succeed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NoResponse(String);

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use testkit::TempDir;

    use super::*;
    use crate::settings::Settings;

    const SETTINGS: &str = "id = 'a'\nadvertise = '10.0.0.1:65530'\nlock = 'b'\nsecret-file = 'c'\nstate-dir = 'd'\n\
                            unit = ['e']\ndirectories = ['/f']\nports = ['10.0.0.1:80']\n";

    /// All that either end makes of the other's bytes, and of the operator's.
    fn read(bytes: &[u8]) {
        let _ = (serde_json::from_slice::<Request>(bytes), serde_json::from_slice::<Offer>(bytes));
        let text = String::from_utf8_lossy(bytes);

        if let Ok(token) = text.parse::<Token>() {
            assert_eq!(token.to_string(), text.trim());
        }
        let own_ip = "fd00::2".parse().unwrap();
        if let Ok(settings) = Settings::parse(&text).and_then(|settings| settings.for_machine(own_ip)) {
            assert_eq!(settings.addresses().invitations().ip(), own_ip);
        }
    }

    #[test]
    fn no_bytes_crash_either_end() {
        let machine = "10.0.0.2".parse().unwrap();
        let request = Request { machine, step: Step::Joined { is_witness: true } };
        let offer = Offer {
            settings: SETTINGS.into(),
            requirements: Requirements::default(),
            seated: vec![machine],
            alive: Vec::new(),
        };
        Settings::parse(SETTINGS).unwrap();

        let corpus = TempDir::new();
        corpus.write("request", serde_json::to_vec(&request).unwrap());
        corpus.write("offer", serde_json::to_vec(&offer).unwrap());
        corpus.write("settings", SETTINGS);
        corpus.write("token", Token::new((machine, 7164).into(), UNIX_EPOCH).to_string());
        testkit::fuzz(&corpus, &[b"65535", b"[", b"{", b"'", b"\n[api]\n", b"\xff"], read);
    }
}
