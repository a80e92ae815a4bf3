//! Reads and writes the row of one id.
//!
//! | column | what |
//! | --- | --- |
//! | `id`, `record` | the id, and its record as JSON |
//! | `version` | random for each write, so that a row that was deleted and made again never matches an old one |
//! | `server` | the start time of the server that wrote it; another server may have lost later writes |
//! | `written` | the time of that write, which shows whether the holder is alive |

use std::error::Error as _;
use std::future::Future;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row};

use super::PostgresUrl;
use crate::error::LockError;
use crate::lock::Id;
use crate::lock::cas_store::{CasStore, LeaseRecord, StoredState, WriteMode};
use crate::lock::register::{RegisterStore, Versioned};

const COLUMNS: &str = "(id text PRIMARY KEY, version bigint NOT NULL, record text NOT NULL, \
    server bigint NOT NULL, written timestamptz NOT NULL)";
const SERVER: &str = "(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint";
const NOW_MS: &str = "(extract(epoch FROM clock_timestamp()) * 1000)::bigint";
const AGE_MS: &str = "(extract(epoch FROM clock_timestamp() - written) * 1000)::bigint";

/// A connection that closes when it is dropped, even if a request is unanswered.
pub(super) struct Connection {
    client: Client,
    task: JoinHandle<Result<(), Error>>,
}

impl Connection {
    pub(super) fn drive(
        (client, io): (Client, impl Future<Output = Result<(), Error>> + Send + 'static),
    ) -> Self {
        Self { client, task: tokio::spawn(io) }
    }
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

pub(super) struct LeaseRow {
    connection: Connection,
    id: String,
    table: String,
    /// The server that answered the last read. A pooler may change it within a connection.
    server: AtomicI64,
    /// Without it, each retry would leave another server process waiting for a row that somebody has locked.
    lock_timeout: String,
    /// The lock's address, for errors.
    lock: String,
}

impl LeaseRow {
    pub(super) fn new(connection: Connection, url: &PostgresUrl, id: &Id, timeout: Duration) -> Self {
        let (id, table, lock) = (id.to_string(), url.quoted_table(), url.to_string());
        let lock_timeout = format!("{}ms", timeout.as_millis());
        Self { connection, id, table, server: AtomicI64::new(0), lock_timeout, lock }
    }

    fn failed(&self, error: &Error) -> LockError {
        LockError::unreachable(&self.lock, &describe(error))
    }

    fn unexpected(&self, what: impl ToString) -> LockError {
        LockError::Answer { lock: self.lock.clone(), what: what.to_string() }
    }

    async fn select(&self) -> Result<Row, Error> {
        let (client, head) =
            (&self.connection.client, format!("SELECT pg_is_in_recovery(), {SERVER}, {NOW_MS}"));
        let select = format!(
            "{head}, record, version, server, {AGE_MS} FROM (SELECT) AS one LEFT JOIN {} ON id = $1",
            self.table
        );
        match client.query_typed_one(&select, &[(&self.id, Type::TEXT)]).await {
            // The first write creates the table, so that a reader needs no right to do so.
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {
                client.query_typed_one(&format!("{head}, NULL::text"), &[]).await
            }
            found => found,
        }
    }

    async fn select_on_primary(&self) -> Result<Row, LockError> {
        let row = self.select().await.map_err(|error| self.failed(&error))?;
        if row.try_get(0).map_err(|error| self.failed(&error))? {
            let what = "the server is a standby, whose leases may be out of date; name the primary, or both";
            return Err(LockError::unreachable(&self.lock, what));
        }
        Ok(row)
    }

    /// Writes the row if it has this version and the SQL `condition` holds. Returns the new version.
    async fn replace(&self, version: u64, record: &str, condition: &str) -> Result<Option<u64>, LockError> {
        let (old, new) = (version.cast_signed(), rand::random_range(1..i64::MAX));
        let written = match self.put(old, new, record, condition).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {
                self.create_table().await?;
                self.put(old, new, record, condition).await
            }
            written => written,
        };
        Ok(written.map_err(|error| self.failed(&error))?.then_some(new.cast_unsigned()))
    }

    /// Returns whether the row was written.
    async fn put(&self, old: i64, new: i64, record: &str, condition: &str) -> Result<bool, Error> {
        let table = &self.table;
        let guard = format!("{condition} AND (SELECT set_config('lock_timeout', $5, true)) IS NOT NULL");
        let statement = if old == 0 {
            format!(
                "INSERT INTO {table} (id, version, record, server, written) \
                 SELECT $1, $2, $3, $4, clock_timestamp() WHERE {guard} AND $6 = 0 ON CONFLICT (id) DO NOTHING"
            )
        } else {
            format!(
                "UPDATE {table} SET version = $2, record = $3, server = $4, written = clock_timestamp() \
                 WHERE {guard} AND id = $1 AND version = $6"
            )
        };
        let server = self.server.load(Ordering::Relaxed);
        let parameters: [(&(dyn ToSql + Sync), Type); 6] = [
            (&self.id, Type::TEXT),
            (&new, Type::INT8),
            (&record, Type::TEXT),
            (&server, Type::INT8),
            (&self.lock_timeout, Type::TEXT),
            (&old, Type::INT8),
        ];
        Ok(self.connection.client.execute_typed(&statement, &parameters).await? == 1)
    }

    async fn create_table(&self) -> Result<(), LockError> {
        let create = format!("CREATE TABLE IF NOT EXISTS {} {COLUMNS}", self.table);
        let Err(error) = self.connection.client.batch_execute(&create).await else { return Ok(()) };
        let raced = [SqlState::UNIQUE_VIOLATION, SqlState::DUPLICATE_TABLE, SqlState::DUPLICATE_OBJECT];
        if error.code().is_some_and(|code| raced.contains(code)) {
            return Ok(());
        }
        let what = format!(
            "cannot create the table of leases ({}); let an administrator run `{create}` and grant SELECT, \
             INSERT and UPDATE on it",
            error.as_db_error().map_or_else(|| describe(&error), |error| error.message().to_owned())
        );
        Err(LockError::unreachable(&self.lock, &what))
    }
}

impl CasStore for LeaseRow {
    const HAS_TTL_SESSIONS: bool = false;

    async fn read(&self) -> Result<StoredState, LockError> {
        let row = self.select_on_primary().await?;
        let number = |column: usize| row.try_get::<_, i64>(column).map_err(|error| self.failed(&error));
        let (server, clock_ms) = (number(1)?, number(2)?.unsigned_abs());
        self.server.store(server, Ordering::Relaxed);
        let Some(text) = row.try_get::<_, Option<&str>>(3).map_err(|error| self.failed(&error))? else {
            return Ok(StoredState { clock_ms, ..StoredState::default() });
        };
        let record =
            LeaseRecord::from_json(&self.id, text.as_bytes()).map_err(|what| self.unexpected(what))?;
        let record = if number(5)? == server { record } else { doubted(record, server) };
        let is_alive = number(6)?.max(0).unsigned_abs() < record.expiry_ms;
        let (version, ttl_session) = (number(4)?.cast_unsigned(), is_alive.then(String::new));
        Ok(StoredState { record: Some(record), version, ttl_session, index: 0, clock_ms })
    }

    async fn write(
        &self,
        version: u64,
        record: &LeaseRecord,
        _: WriteMode<'_>,
    ) -> Result<Option<u64>, LockError> {
        self.replace(version, &String::from_utf8_lossy(&record.to_json()), &format!("{SERVER} = $4")).await
    }

    async fn follow(&self, _: u64, _: &(dyn Fn() + Send + Sync)) -> LockError {
        std::future::pending().await
    }

    fn silent(&self, within: Duration) -> LockError {
        LockError::Silent { lock: self.lock.clone(), within }
    }
}

/// The register of one id: another row of the same table, so that the grants for leases cover it.
pub(super) struct RegisterRow(LeaseRow);

impl RegisterRow {
    pub(super) async fn open(
        connection: Connection,
        url: &PostgresUrl,
        id: &Id,
        timeout: Duration,
    ) -> Result<Self, LockError> {
        // No lease's id has a control character.
        let row = LeaseRow { id: format!("{id}\tregister"), ..LeaseRow::new(connection, url, id, timeout) };
        row.select_on_primary().await?;
        Ok(Self(row))
    }
}

impl RegisterStore for RegisterRow {
    async fn get(&self) -> Result<Option<Versioned>, LockError> {
        let row = self.0.select_on_primary().await?;
        let Some(text) = row.try_get(3).map_err(|error| self.0.failed(&error))? else { return Ok(None) };
        let version: i64 = row.try_get(4).map_err(|error| self.0.failed(&error))?;
        Ok(Some(Versioned { text, version: version.cast_unsigned() }))
    }

    async fn set(&self, version: u64, text: &str) -> Result<Option<u64>, LockError> {
        // Applies to this statement's transaction, whatever the default of the server or the role is.
        let durably = "(SELECT set_config('synchronous_commit', 'on', true)) IS NOT NULL";
        self.0.replace(version, text, durably).await
    }
}

/// A record that another server wrote, as this server must show it. The lease may have been renewed or taken
/// since, so it is not free, and what a waiter has seen before does not count. Its holder can still renew it.
fn doubted(mut record: LeaseRecord, server: i64) -> LeaseRecord {
    record.written ^= server.cast_unsigned();
    if std::mem::take(&mut record.released) {
        record.owner.clear();
    }
    record
}

/// The server's own message, or else the cause, with advice where there is any.
pub(super) fn describe(error: &Error) -> String {
    let Some(refusal) = error.as_db_error() else {
        return match error.source() {
            Some(cause) if error.to_string().contains("connecting") => format!("cannot connect: {cause}"),
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        };
    };
    let advice = match *refusal.code() {
        SqlState::INSUFFICIENT_PRIVILEGE => "; grant SELECT, INSERT and UPDATE on the table",
        SqlState::INVALID_PASSWORD => "; check the user and the password",
        SqlState::UNDEFINED_COLUMN => "; the table is not one of leases, so name another with table=NAME",
        SqlState::LOCK_NOT_AVAILABLE => "; end the transaction that has locked the lease's row",
        _ if refusal.message().contains("no encryption") => "; if the server requires TLS, add tls=1",
        _ => "",
    };
    format!("PostgreSQL says: {}{advice}", refusal.message())
}
