//! The keys of a group, which every machine derives from the secret and the group's name.

use std::io;
use std::path::Path;

use anyhow::ensure;
use gone::lock::Id;
use secret_tls::{ConnectError, SharedKeys, client, server};
use standby::{Signed, Signer};
use tokio::net::TcpStream;

const SHORTEST_SECRET: usize = 16;

#[derive(Debug, thiserror::Error)]
#[error("it has another secret or another --id: give all machines the same secret file")]
pub(crate) struct OtherSecret;

#[derive(Clone)]
pub(crate) struct Keys(SharedKeys);

impl Keys {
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
            ConnectError::OtherSecret => io::Error::other(OtherSecret),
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

impl Keys {
    fn signatures(&self, content: &Signed<'_>) -> Vec<String> {
        let message = serde_json::to_vec(content).expect("amendments come from JSON, or go there");
        let in_hexadecimal =
            |signature: Vec<u8>| signature.iter().map(|byte| format!("{byte:02x}")).collect();
        self.0.signatures(&message).map(in_hexadecimal).collect()
    }
}

impl Signer for Keys {
    fn sign(&self, content: &Signed<'_>) -> String {
        self.signatures(content).swap_remove(0)
    }

    fn has_signed(&self, content: &Signed<'_>, signature: &str) -> bool {
        self.signatures(content).iter().any(|own| own == signature)
    }
}

#[cfg(test)]
mod tests {
    use standby::{Accepted, Record};

    use super::*;

    /// As version 0.5.0 has stored it.
    const UNSIGNED: &str = r#"{"group":7,"counter":3,"epoch":12,"primary":1,"min_copies":2,"copies":{"1":"a:7160"},
        "in_sync":[1],"floor":null,"successor":null,"paused":false,"amendments":{"directories":["/srv/uploads"],
        "files":[],"ports":["{host}:81"],"units":[],"ignored":["53/udp"]},"format":1}"#;
    const SIGNATURE: &str = "9297d9081a3c24aa42c45e7871e717942b17dabfd17f10ebb933f2df2242b1c1\
                             cedb493e5ae6de8e8ae079eee36f0bf49d332ca7dfe50151703dfad851a13b0b";

    #[test]
    fn a_record_of_0_5_gets_the_signature_that_every_later_version_expects() {
        let keys =
            |secret: &str| Keys(SharedKeys::derive(&[secret.to_owned()], "standby-runner 1 wiki").unwrap());
        let ours = keys("sixteen characters");
        let unsigned: Record = serde_json::from_str(UNSIGNED).unwrap();

        let signed = Accepted::of_own(&unsigned).correction(&unsigned, &ours).unwrap();
        assert_eq!(signed.signature.as_ref().unwrap().value, SIGNATURE);
        assert_eq!(Accepted::of_stored(&signed, &ours).unwrap().amendments, unsigned.amendments);
        assert_eq!(Accepted::of_stored(&signed, &keys("another long secret")), None);
    }
}
