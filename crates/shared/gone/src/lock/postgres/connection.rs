//! Connects to the server that takes writes.

use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::{JoinHandle, JoinSet};
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::url::{PostgresUrl, Server};

/// For so long at most, one server is waited for before the next is tried too.
const HEAD_START: Duration = Duration::from_millis(500);
pub(super) const IS_STANDBY: &str =
    "the server is a standby, whose leases may be out of date; name the primary, or both";

/// A connection that closes when it is dropped, even if a request is unanswered.
pub(super) struct Connection {
    pub(super) client: Client,
    task: JoinHandle<Result<(), Error>>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        // An idle connection says goodbye first, or the server would log each one as broken.
        let task = self.task.abort_handle();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(Duration::from_millis(100)).await;
                task.abort();
            });
        }
    }
}

/// Connects to the servers from the `first` on, and notes the one that takes writes there. One that is slow keeps
/// its chance while the next is tried, since it may just be far away.
pub(super) async fn to_primary(
    url: &Arc<PostgresUrl>,
    first: &AtomicUsize,
    timeout: Duration,
) -> Result<Connection, String> {
    let (count, mut attempts) = (url.servers.len(), JoinSet::new());
    // Beforehand, because the caller may give up first.
    let start = first.fetch_add(1, Ordering::Relaxed);
    let head_start = HEAD_START.min(timeout / u32::try_from(count + 1).unwrap_or(u32::MAX));
    let (mut untried, deadline) =
        ((start..start + count).map(|at| at % count), tokio::time::Instant::now() + timeout);
    let (mut failures, mut read_only) = (Vec::new(), None);
    loop {
        if let Some(at) = untried.next() {
            let url = url.clone();
            let until = url
                .connect_timeout
                .map_or(deadline, |limit| deadline.min(tokio::time::Instant::now() + limit));
            attempts.spawn(async move {
                let within = url.connect_timeout.map_or(timeout, |limit| limit.min(timeout));
                let tried = tokio::time::timeout_at(until, examine(&url, &url.servers[at])).await;
                (at, tried.unwrap_or_else(|_| Err(format!("no response within {within:?}"))))
            });
        }
        match tokio::time::timeout(head_start, attempts.join_next()).await {
            Ok(Some(Ok((at, Ok((connection, true)))))) => {
                first.store(at, Ordering::Relaxed);
                return Ok(connection);
            }
            Ok(Some(Ok((_, Ok((connection, false)))))) => read_only = Some(connection),
            Ok(Some(Ok((_, Err(what))))) if count == 1 => failures.push(what),
            Ok(Some(Ok((at, Err(what))))) => failures.push(format!("{}: {what}", url.servers[at])),
            // Enough for a user who may only look. For any other, the first write names the cause.
            Ok(None) => return read_only.ok_or_else(|| failures.join("; ")),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

/// A connection to a server that is no standby, and whether it takes writes.
async fn examine(url: &PostgresUrl, server: &Server) -> Result<(Connection, bool), String> {
    let connection = connect(url, server).await?;
    if url.servers.len() == 1 {
        return Ok((connection, true));
    }
    let question = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only') = 'off'";
    let row = connection.client.query_typed_one(question, &[]).await;
    match row.and_then(|row| Ok((row.try_get(0)?, row.try_get(1)?))).map_err(|error| describe(&error))? {
        (true, _) => Err(IS_STANDBY.to_owned()),
        (false, takes_writes) => Ok((connection, takes_writes)),
    }
}

async fn connect(url: &PostgresUrl, server: &Server) -> Result<Connection, String> {
    let (mut config, protection) = (url.config.clone(), &url.protection);
    config.host(&server.host).port(server.port);
    server.address.map(|address| config.hostaddr(address));
    url.password(server)?.map(|password| config.password(password));
    protection.is_direct.then(|| config.ssl_negotiation(SslNegotiation::Direct));
    let mut failures: Vec<String> = Vec::new();
    for mode in if server.is_socket() { &[SslMode::Disable] } else { protection.modes } {
        let error =
            match config.ssl_mode(*mode).connect(MakeRustlsConnect::new(protection.client.clone())).await {
                Ok((client, io)) => return Ok(Connection { client, task: tokio::spawn(io) }),
                Err(error) => error,
            };
        failures.push(describe(&error));
        // Only a handshake or a rule of pg_hba.conf can depend on the mode.
        if error.code() != Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
            && !error.to_string().contains("TLS")
        {
            break;
        }
    }
    failures.dedup();
    Err(failures.join("; "))
}

/// The server's own message, or else the cause, with advice where there is any.
pub(super) fn describe(error: &Error) -> String {
    let Some(refusal) = error.as_db_error() else {
        return match error.source().map(ToString::to_string) {
            Some(cause) if error.to_string().contains("connecting") => format!("cannot connect: {cause}"),
            Some(cause) if cause == "password missing" => {
                "a password is required; give password-file=PATH, PGPASSWORD or ~/.pgpass".to_owned()
            }
            Some(cause) => {
                http_fetch::explain_tls(&cause, "sslrootcert").unwrap_or_else(|| format!("{error}: {cause}"))
            }
            None => error.to_string(),
        };
    };
    let advice = match *refusal.code() {
        SqlState::INSUFFICIENT_PRIVILEGE => "; grant SELECT, INSERT and UPDATE on the table",
        SqlState::INVALID_PASSWORD => "; check the user and the password",
        SqlState::UNDEFINED_COLUMN => "; the table is not one of leases, so name another with table=NAME",
        SqlState::LOCK_NOT_AVAILABLE => "; end the transaction that has locked the lease's row",
        _ => "",
    };
    format!("PostgreSQL says: {}{advice}", refusal.message())
}
