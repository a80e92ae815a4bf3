//! The session store. Pure: the time and the tokens are arguments.
//!
//! Only digests of tokens are stored and compared, so that lookup timing reveals nothing about a token.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argon2::password_hash::phc::PasswordHash;
use sha2::{Digest, Sha256};

use super::directory_config::DirectoryConfig;

/// The name of the session cookie.
pub const COOKIE: &str = "spawn";
/// Length of a token, in hex digits.
const TOKEN_DIGITS: usize = 64;

/// A user who has logged in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Person {
    /// The login name.
    pub uid: String,
    /// The given name.
    pub first: String,
    /// The family name.
    pub last: String,
    /// The email address.
    pub email: String,
    /// The groups, if `auth.ldap.group-filter` asks for them.
    pub groups: Option<Vec<String>>,
}

/// How the user was authenticated. A session ends when that password or directory is removed or changed.
#[derive(Debug, Clone, PartialEq)]
pub enum LoginSource {
    /// Not at all: no password is required.
    Guest,
    /// By the users file, with this password hash.
    User(Arc<PasswordHash>),
    /// By this LDAP directory.
    Directory(Arc<DirectoryConfig>),
}

/// The session of a logged-in user.
#[derive(Debug, Clone)]
pub struct Session {
    /// The user.
    pub person: Arc<Person>,
    /// How the user was authenticated.
    pub source: LoginSource,
    /// When it expires, even if it is in use.
    pub until: Instant,
}

type Key = [u8; 32];

fn key(token: &str) -> Key {
    Sha256::digest(token).into()
}

/// A fresh token: 256 random bits as 64 hexadecimal digits.
pub fn fresh_token() -> String {
    let bits: [u8; 32] = rand::random();
    bits.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether this looks like a token.
pub fn is_token(text: &[u8]) -> bool {
    text.len() == TOKEN_DIGITS && text.iter().all(u8::is_ascii_hexdigit)
}

/// All sessions, by token digest.
#[derive(Debug, Default)]
pub struct Sessions(HashMap<Key, Session>);

impl Sessions {
    /// Adds a session. If there are `most` already, evicts the same user's oldest one, or else the one that
    /// expires first.
    pub fn open(&mut self, token: &str, session: Session, now: Instant, most: usize) {
        if self.0.len() >= most {
            self.0.retain(|_, session| session.until > now);
        }
        while self.0.len() >= most.max(1) {
            let rank = |(_, open): &(&Key, &Session)| (open.person.uid != session.person.uid, open.until);
            let Some(key) = self.0.iter().min_by_key(rank).map(|(key, _)| *key) else { break };
            self.0.remove(&key);
        }
        self.0.insert(key(token), session);
    }

    /// The session of a token, unless it has expired.
    pub fn get(&self, token: &str, now: Instant) -> Option<&Session> {
        self.0.get(&key(token)).filter(|session| session.until > now)
    }

    /// Removes a session, and returns it unless it had expired.
    pub fn close(&mut self, token: &str, now: Instant) -> Option<Session> {
        self.0.remove(&key(token)).filter(|session| session.until > now)
    }

    /// Removes the sessions that are no longer valid, and returns their number.
    pub fn retain(&mut self, is_valid: impl Fn(&Session) -> bool) -> usize {
        let before = self.0.len();
        self.0.retain(|_, session| is_valid(session));
        before - self.0.len()
    }
}

impl Session {
    /// A session that expires after `lasts`.
    pub fn new(person: Person, source: LoginSource, now: Instant, lasts: Duration) -> Self {
        Self { person: Arc::new(person), source, until: now + lasts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(uid: &str, start: Instant, seconds: u64) -> Session {
        let person = Person { uid: uid.into(), ..Person::default() };
        Session::new(person, LoginSource::Guest, start, Duration::from_secs(seconds))
    }

    #[test]
    fn a_token_holds_until_it_expires_or_is_closed() {
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        sessions.open("a", session("alice", start, 60), start, 10);
        assert_eq!(sessions.get("a", at(59)).unwrap().person.uid, "alice");
        assert!(sessions.get("a", at(60)).is_none() && sessions.get("b", start).is_none());
        assert!(sessions.get("", start).is_none());
        assert!(sessions.close("a", at(60)).is_none(), "an expired one cannot log out");
        sessions.open("a", session("alice", start, 60), start, 10);
        assert!(sessions.close("a", start).is_some() && sessions.close("a", start).is_none());
    }

    #[test]
    fn sessions_are_bounded_and_a_user_evicts_their_own_first() {
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        sessions.open("bob", session("bob", start, 60), start, 3);
        for number in 0..100 {
            let last = format!("a{number}");
            sessions.open(&last, session("alice", start, 100 + number), start, 3);
            assert!(sessions.0.len() <= 3);
            assert!(sessions.get("bob", start).is_some() && sessions.get(&last, start).is_some());
        }
        sessions.open("carol", session("carol", start, 60), start, 3);
        assert!(sessions.get("bob", start).is_none(), "the first to end is replaced");
        let later = start + Duration::from_secs(1000);
        sessions.open("dave", session("dave", later, 60), later, 3);
        assert_eq!(sessions.0.len(), 1, "those that have expired go first");
    }

    #[test]
    fn login_ends_with_its_user_or_password() {
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        sessions.open("a", session("alice", start, 60), start, 10);
        sessions.open("b", session("bob", start, 60), start, 10);
        assert_eq!(sessions.retain(|session| session.person.uid != "bob"), 1);
        assert!(sessions.get("a", start).is_some() && sessions.get("b", start).is_none());
    }

    #[test]
    fn tokens_are_64_digits_and_never_the_same() {
        let (one, other) = (fresh_token(), fresh_token());
        assert!(is_token(one.as_bytes()) && one.len() == 64 && !is_token(&one.as_bytes()[1..]));
        assert_ne!(one, other);
    }
}
