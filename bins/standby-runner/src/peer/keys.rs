//! The keys of a group, which every machine derives from the secret and the group's name.

use std::io;
use std::path::Path;

use anyhow::ensure;
use gone::lock::Id;
use secret_tls::{ConnectError, SharedKeys, client, server};
use tokio::net::TcpStream;

const SHORTEST_SECRET: usize = 16;

#[derive(Clone)]
pub(crate) struct Keys(SharedKeys);

impl Keys {
    pub(crate) const OTHER_SECRET: &str =
        "it has another secret or another --id: give all machines the same secret file";

    /// One secret a line. The first is used and all are accepted, so that it can be changed machine by machine.
    pub(crate) fn secrets(file: &Path) -> anyhow::Result<Vec<String>> {
        let text = text_file::secret::private_text(file)?;
        let secrets: Vec<_> = text_file::secret::all(&text).map(|(_, secret)| secret.to_owned()).collect();
        ensure!(
            secrets.iter().map(String::len).min() >= Some(SHORTEST_SECRET),
            "{}: a secret needs at least {SHORTEST_SECRET} characters; make one with `openssl rand -hex 32`",
            file.display()
        );
        Ok(secrets)
    }

    pub(crate) fn read(file: &Path, group: &Id) -> anyhow::Result<Self> {
        SharedKeys::derive(&Self::secrets(file)?, &format!("standby-runner 1 {group}")).map(Self)
    }

    pub(super) async fn connect(&self, socket: TcpStream) -> io::Result<client::TlsStream<TcpStream>> {
        self.0.connect(socket).await.map_err(|error| match error {
            ConnectError::OtherSecret => io::Error::other(Self::OTHER_SECRET),
            ConnectError::OtherProtocol(how) => {
                io::Error::other(format!("it is not a standby-runner ({how}): check --advertise"))
            }
            ConnectError::Io(error) => error,
        })
    }

    pub(super) async fn accept(&self, socket: TcpStream) -> io::Result<server::TlsStream<TcpStream>> {
        self.0.accept(socket).await
    }
}
