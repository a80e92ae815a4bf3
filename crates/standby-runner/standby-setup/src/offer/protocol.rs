//! What `join` says to the machine that has made its token: one line of JSON each way, on a connection of its own.

use std::net::IpAddr;

use anyhow::Context;
use daemon::release::{self, Release, TooOld};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::offer::certificates::Authority;
use crate::offer::requirements::Requirements;
use crate::offer::token::Proof;

pub(crate) const OTHER_VERSION: &str = "cannot read the message: run the same version on all machines";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The address with which the machine joins.
    pub(crate) machine: IpAddr,
    pub(crate) step: Step,
    pub(crate) proof: Proof,
    /// Version 0.6 does not send it.
    pub(crate) release: Option<Release>,
}

impl Request {
    pub(crate) fn read(json: Value) -> anyhow::Result<Self> {
        check_release(&json, json.get("proof").is_some())?;
        serde_json::from_value(json).context(OTHER_VERSION)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Gets an [`Offer`].
    Describe,
    /// Uses the token, and gets the [`Secrets`].
    Admit,
    /// Uses the token, and gets only the secret of the runners, as a text.
    AdmitBackup,
    /// Gets a [`crate::SingleFile`] of the offer, once admitted.
    File { index: usize },
    /// Gets the passwords of the offer's logins, once admitted.
    Passwords,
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
    /// The version of that store. Version 0.6 does not send it.
    pub(crate) store_version: Option<String>,
    /// The machines that respond.
    pub(crate) alive: Vec<IpAddr>,
    /// Version 0.6 does not send it.
    pub(crate) release: Option<Release>,
}

impl Offer {
    pub(crate) fn read(json: Value) -> anyhow::Result<Self> {
        check_release(&json, json.pointer("/requirements/admission").is_some())?;
        serde_json::from_value(json).context(OTHER_VERSION)
    }
}

fn check_release(message: &Value, is_complete: bool) -> Result<(), TooOld> {
    let told = message.get("release").and_then(|told| Release::deserialize(told).ok());
    release::check(told.as_ref(), is_complete)
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Secrets {
    pub(crate) secret: String,
    pub(crate) authority: Option<Authority>,
    pub(crate) api_token: Option<String>,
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

/// An error after which another attempt may succeed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoResponse(pub(crate) String);

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use serde_json::json;
    use testkit::TempDir;

    use super::*;
    use crate::offer::token::Token;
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
    fn a_request_without_a_proof_is_refused() {
        let mut request = json!({ "machine": "10.0.0.2", "step": "Admit" });
        assert!(Request::read(request.clone()).unwrap_err().is::<TooOld>());

        for (field, value) in [("release", json!(release::own())), ("proof", Value::Null)] {
            request[field] = value;
            assert!(Request::read(request.clone()).is_err());
        }
    }

    #[test]
    fn an_offer_of_0_6_is_read_and_an_earlier_one_refused() {
        let mut offer =
            json!({ "settings": "", "requirements": Requirements::default(), "seated": [], "alive": [] });
        assert!(Offer::read(offer.clone()).is_ok());

        offer["requirements"].as_object_mut().unwrap().remove("admission");
        assert!(Offer::read(offer).is_err_and(|error| error.is::<TooOld>()));
    }

    #[test]
    fn no_bytes_crash_either_end() {
        let machine = "10.0.0.2".parse().unwrap();
        let token = Token::new((machine, 7164).into(), UNIX_EPOCH);
        let proof = Proof::new("key", &token);
        let request = Request {
            machine,
            step: Step::Joined { is_witness: true },
            proof,
            release: Some(release::own()),
        };
        let offer = Offer {
            store_version: None,
            settings: SETTINGS.into(),
            requirements: Requirements::default(),
            seated: vec![machine],
            alive: Vec::new(),
            release: Some(release::own()),
        };
        Settings::parse(SETTINGS).unwrap();

        let corpus = TempDir::new();
        corpus.write("request", serde_json::to_vec(&request).unwrap());
        corpus.write("offer", serde_json::to_vec(&offer).unwrap());
        corpus.write("settings", SETTINGS);
        corpus.write("token", token.to_string());
        testkit::fuzz(&corpus, &[b"65535", b"[", b"{", b"'", b"\n[api]\n", b"\xff"], read);
    }
}
