//! The token that lets a machine join: where to ask, until when, and a secret. No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use secret_tls::SharedKeys;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Has the version of the token and of the protocol, and keeps a token from looking like a flag.
const PREFIX: &str = "muster1-";
const LIFETIME: Duration = Duration::from_secs(3600);
/// The end time of a revoked token. It has passed by any clock, and for any version.
const REVOKED: u64 = 0;
const SECRET_BYTES: usize = 16;
/// Tells a token that was cut off or mistyped from a wrong one.
const CHECKSUM_BYTES: usize = 3;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Token {
    pub(crate) address: SocketAddr,
    /// In seconds since 1970, by the clock of the machine that has made it.
    expires: u64,
    secret: [u8; SECRET_BYTES],
}

impl Token {
    pub(crate) fn new(address: SocketAddr, now: SystemTime) -> Self {
        Self { address, expires: seconds(now + LIFETIME), secret: rand::random() }
    }

    /// The same token for a machine that reaches the inviting one at another address.
    pub(crate) fn reached_at(&self, ip: IpAddr) -> Self {
        Self { address: SocketAddr::new(ip, self.address.port()), ..self.clone() }
    }

    pub(crate) fn has_expired(&self, now: SystemTime) -> bool {
        seconds(now) >= self.expires
    }

    /// Unlike `==`, this also holds if one of them was revoked.
    pub(crate) fn has_same_secret(&self, other: &Self) -> bool {
        self.secret == other.secret
    }

    /// Both ends prove with these that they have the token, before anything else is said.
    pub(crate) fn keys(&self) -> anyhow::Result<SharedKeys> {
        SharedKeys::derive(&[URL_SAFE_NO_PAD.encode(self.secret)], "standby-runner join 1")
    }
}

/// Whether this is a whole token for `join`, valid or not.
pub fn is_token(text: &str) -> bool {
    decode(text.trim()).is_some()
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ip = match self.address.ip() {
            IpAddr::V4(ip) => ip.octets().to_vec(),
            IpAddr::V6(ip) => ip.octets().to_vec(),
        };
        let content =
            [&self.secret[..], &self.expires.to_be_bytes(), &self.address.port().to_be_bytes(), &ip].concat();
        let checksum = &Sha256::digest(&content)[..CHECKSUM_BYTES];
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode([checksum, &content].concat()))
    }
}

impl FromStr for Token {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let advice = "copy the whole line that `standby-runner setup` or `standby-runner token` has printed";
        decode(text.trim())
            .ok_or_else(|| anyhow::anyhow!("that is not a token, or only a part of one: {advice}"))
    }
}

fn decode(text: &str) -> Option<Token> {
    let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
    let (checksum, content) = bytes.split_at_checked(CHECKSUM_BYTES)?;
    if *checksum != Sha256::digest(content)[..CHECKSUM_BYTES] {
        return None;
    }

    let (secret, rest) = content.split_first_chunk()?;
    let (expires, rest) = rest.split_first_chunk()?;
    let (port, ip) = rest.split_first_chunk()?;
    let ip = <[u8; 4]>::try_from(ip).map(IpAddr::from).or(<[u8; 16]>::try_from(ip).map(IpAddr::from)).ok()?;
    Some(Token {
        address: SocketAddr::new(ip, u16::from_be_bytes(*port)),
        expires: u64::from_be_bytes(*expires),
        secret: *secret,
    })
}

/// A value that only one machine can compute for a token. Anybody can claim an address, and other users of the
/// machine and its neighbours behind a NAT even send from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proof([u8; 32]);

impl Proof {
    /// It differs for each token, so that no inviting machine learns what another would accept.
    pub(crate) fn new(key_of_machine: &str, token: &Token) -> Self {
        Self(Sha256::new().chain_update(token.secret).chain_update(key_of_machine).finalize().into())
    }

    /// What the inviting machine stores and compares, so that the time of a comparison tells nothing of the proof.
    fn digest(self) -> [u8; 32] {
        Sha256::digest(self.0).into()
    }
}

/// Somebody who has the token.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    /// The address that it claims.
    pub(crate) machine: IpAddr,
    /// The address from which its connection comes.
    pub(crate) source: IpAddr,
    pub(crate) proof: Proof,
}

/// How an admitted machine is recognised when it calls again.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Identity {
    ProofDigest([u8; 32]),
    /// Version 0.6 has stored this for a machine without a proof. It admits nobody.
    Source(IpAddr),
}

/// A token, and who has used it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub(crate) token: Token,
    /// How many machines it is for.
    seats: usize,
    pub(crate) admitted: Vec<IpAddr>,
    /// The identities of the admitted machines. Version 0.5 stores none.
    #[serde(default)]
    identities: BTreeMap<IpAddr, Identity>,
}

impl Invitation {
    pub(crate) fn new(token: Token, seats: usize) -> Self {
        Self { token, seats, admitted: Vec::new(), identities: BTreeMap::new() }
    }

    /// Whether this caller may use the token. One that has used it may repeat its `join`.
    pub(crate) fn check(&self, caller: &Caller, now: SystemTime) -> Result<(), String> {
        const ADVICE: &str = "get a new one with `standby-runner token`";
        if self.token.expires == REVOKED {
            return Err(format!("the token was revoked: {ADVICE}"));
        }
        if self.token.has_expired(now) {
            return Err(format!("the token has expired: {ADVICE}"));
        }

        let has_free_seat = self.admitted.len() < self.seats && !self.admitted.contains(&caller.machine);
        if has_free_seat || self.has_admitted(caller) {
            return Ok(());
        }
        Err(format!("the token was used by {}: {ADVICE}", self.users()))
    }

    pub(crate) fn has_admitted(&self, caller: &Caller) -> bool {
        let identity = self.identities.get(&caller.machine);
        matches!(identity, Some(Identity::ProofDigest(digest)) if *digest == caller.proof.digest())
    }

    /// Gives a seat to a caller that has passed [`Self::check`].
    pub(crate) fn admit(&mut self, caller: &Caller) {
        if self.has_admitted(caller) {
            return;
        }

        self.admitted.push(caller.machine);
        self.identities.insert(caller.machine, Identity::ProofDigest(caller.proof.digest()));
    }

    /// The token stays stored, since a command of this machine may follow the switch with it.
    pub(crate) fn revoke(&mut self) {
        self.token.expires = REVOKED;
    }

    /// The admitted machines, for a message.
    pub(crate) fn users(&self) -> String {
        self.admitted.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" and ")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_survives_its_text_and_no_damage_to_that_goes_unnoticed() {
        for address in ["10.0.0.1:7164", "[fd00::1]:7164"] {
            let token =
                Token { secret: [7; SECRET_BYTES], ..Token::new(address.parse().unwrap(), UNIX_EPOCH) };
            let text = token.to_string();
            assert!(format!(" {text}\r\n").parse::<Token>().unwrap() == token);

            for at in 0..text.len() {
                let other = if &text[at..=at] == "A" { "w" } else { "A" };
                assert!(
                    decode(&text[..at]).is_none()
                        && decode(&format!("{}{other}{}", &text[..at], &text[at + 1..])).is_none()
                );
            }
        }
    }

    #[test]
    fn version_1_is_read() {
        let token: Token = "muster1-IyujBwcHBwcHBwcHBwcHBwcHBwAAAAAAAA4QG_wKAAAB".parse().unwrap();
        assert!(
            token
                == Token {
                    address: "10.0.0.1:7164".parse().unwrap(),
                    expires: 3600,
                    secret: [7; SECRET_BYTES]
                }
        );
    }

    #[test]
    fn any_content_with_a_good_checksum_is_decoded_without_a_panic() {
        for length in 0..80 {
            let content = vec![0xff; length];
            let text =
                URL_SAFE_NO_PAD.encode([&Sha256::digest(&content)[..CHECKSUM_BYTES], &content].concat());
            assert_eq!(decode(&format!("{PREFIX}{text}")).is_some(), matches!(length, 30 | 42), "{length}");
        }
    }

    fn invitation(seats: usize) -> Invitation {
        Invitation::new(Token::new("10.0.0.1:7164".parse().unwrap(), UNIX_EPOCH), seats)
    }

    fn caller(machine: &str, source: &str, proof: u8) -> Caller {
        let proof = Proof([proof; 32]);
        Caller { machine: machine.parse().unwrap(), source: source.parse().unwrap(), proof }
    }

    #[test]
    fn a_token_serves_its_machines_for_an_hour_or_until_it_is_revoked() {
        let [first, second] = ["10.0.0.2", "10.0.0.3"].map(|ip| caller(ip, ip, 1));
        let mut invitation = invitation(1);
        invitation.admit(&first);

        assert_eq!(invitation.check(&first, UNIX_EPOCH + LIFETIME / 2), Ok(()));
        assert!(invitation.check(&second, UNIX_EPOCH).unwrap_err().contains("was used by 10.0.0.2"));
        assert!(invitation.check(&first, UNIX_EPOCH + LIFETIME).unwrap_err().contains("has expired"));

        invitation.revoke();
        assert!(invitation.check(&first, UNIX_EPOCH).unwrap_err().contains("was revoked"));
    }

    #[test]
    fn the_proof_tells_an_admitted_machine_and_no_address_does() {
        let mut invitation = invitation(2);
        invitation.admit(&caller("10.0.0.2", "192.0.2.1", 1));
        let accepts =
            |source, proof| invitation.check(&caller("10.0.0.2", source, proof), UNIX_EPOCH).is_ok();

        assert!(accepts("192.0.2.9", 1));
        assert!(!accepts("192.0.2.1", 2) && !accepts("10.0.0.2", 2));
    }

    #[test]
    fn an_invitation_that_knows_a_machine_only_by_its_address_opens_and_does_not_serve_it() {
        let caller = caller("10.0.0.2", "10.0.0.2", 1);
        let mut stored = serde_json::to_value(invitation(1)).unwrap();
        stored["admitted"] = json!(["10.0.0.2"]);

        for identities in [json!({}), json!({ "10.0.0.2": { "source": "10.0.0.2" } })] {
            stored["identities"] = identities;
            let invitation: Invitation = serde_json::from_value(stored.clone()).unwrap();
            assert!(invitation.check(&caller, UNIX_EPOCH).unwrap_err().contains("was used by 10.0.0.2"));
        }
    }
}
