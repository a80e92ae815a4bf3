//! Authentication: exchanges a user name and password for a token, which expires when it is unused for a
//! while or when users change.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::HeaderValue;

use crate::error::EtcdError;

/// gRPC's code for an invalid token.
const UNAUTHENTICATED: u32 = 16;

/// Credentials of an etcd user.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The user name.
    pub user: String,
    /// The password.
    pub password: Password,
}

/// Where a password comes from.
#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    /// The password itself.
    Text(String),
    /// A file with the password, read at each login. The trailing newline is ignored.
    File(PathBuf),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

impl Password {
    pub(crate) fn read(&self) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::File(path) => {
                let password =
                    text_file::secret::read(path).map_err(|error| format!("the password in {error}"))?;
                Ok(password.as_str().to_owned())
            }
        }
    }
}

/// The token that all clones of a client share.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) login: Login,
    token: Mutex<Token>,
    /// Serializes logins.
    pub(crate) login_lock: tokio::sync::Mutex<()>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// Not logged in yet, or the token has expired.
    Unknown,
    /// Authentication is disabled, or no login is configured.
    None,
    Known(HeaderValue),
}

impl Token {
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        if let Self::Known(header) = self { Some(header.clone()) } else { None }
    }
}

impl Session {
    pub(crate) fn new(login: Login) -> Arc<Self> {
        Arc::new(Self { login, token: Mutex::new(Token::Unknown), login_lock: tokio::sync::Mutex::default() })
    }

    /// The locked token. Drop the guard before any await.
    pub(crate) fn token(&self) -> MutexGuard<'_, Token> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a refusal means that this token has expired. Then the next request logs in again.
    pub(crate) fn ended(&self, token: &Token, error: &EtcdError) -> bool {
        let EtcdError::Refused { code, what, .. } = error else { return false };
        let ended = *code == UNAUTHENTICATED
            || what.contains("revision of auth store is old")
            // Authentication was enabled in the meantime.
            || what.contains("user name is empty");
        if ended {
            let mut known = self.token();
            // Another request may already have a newer token.
            if *known == *token {
                *known = Token::Unknown;
            }
        }
        ended
    }
}
