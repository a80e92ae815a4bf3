//! The token that lets a machine join: where to ask, until when, and a secret. No I/O.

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

    pub(crate) fn has_expired(&self, now: SystemTime) -> bool {
        seconds(now) >= self.expires
    }

    /// Both ends prove with these that they have the token, before anything else is said.
    pub(crate) fn keys(&self) -> anyhow::Result<SharedKeys> {
        SharedKeys::derive(&[URL_SAFE_NO_PAD.encode(self.secret)], "standby-runner join 1")
    }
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

/// A token, and who has used it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub(crate) token: Token,
    /// How many machines it is for.
    pub(crate) seats: usize,
    pub(crate) admitted: Vec<IpAddr>,
}

impl Invitation {
    /// Whether this machine may use the token. One that has used it may repeat its `join`.
    pub(crate) fn check(&self, machine: IpAddr, now: SystemTime) -> Result<(), String> {
        const ADVICE: &str = "get a new one with `standby-runner token`";
        if self.token.has_expired(now) {
            return Err(format!("the token has expired: {ADVICE}"));
        }
        if self.admitted.len() >= self.seats && !self.admitted.contains(&machine) {
            let users: Vec<String> = self.admitted.iter().map(IpAddr::to_string).collect();
            return Err(format!("the token was used by {}: {ADVICE}", users.join(" and ")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn a_token_serves_its_machines_for_an_hour() {
        let [first, second]: [IpAddr; 2] = ["10.0.0.2", "10.0.0.3"].map(|ip| ip.parse().unwrap());
        let token = Token::new("10.0.0.1:7164".parse().unwrap(), UNIX_EPOCH);
        let invitation = Invitation { token, seats: 1, admitted: vec![first] };

        assert_eq!(invitation.check(first, UNIX_EPOCH + LIFETIME / 2), Ok(()));
        assert!(invitation.check(second, UNIX_EPOCH).unwrap_err().contains("was used by 10.0.0.2"));
        assert!(invitation.check(first, UNIX_EPOCH + LIFETIME).unwrap_err().contains("has expired"));
    }
}
