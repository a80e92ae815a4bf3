//! Reads and writes the row of one id.
//!
//! | column | what |
//! | --- | --- |
//! | `id`, `record` | the id, and its record as JSON |
//! | `version` | random for each write, so that a row that was deleted and made again never matches an old one |
//! | `server` | the start time of the server that wrote it; another server may have lost later writes |
//! | `written` | the time of that write, which shows whether the holder is alive |

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Error, Row};

use super::connection::{Connection, IS_STANDBY, describe};
use super::schema;
use super::url::PostgresUrl;
use crate::error::LockError;
use crate::lock::Id;
use crate::lock::cas_store::{CasStore, LeaseRecord, StoredState, WriteMode};
use crate::lock::register::{RegisterStore, Versioned};

const SERVER: &str = "(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint";
const NOW_MS: &str = "(extract(epoch FROM clock_timestamp()) * 1000)::bigint";
const AGE_MS: &str = "(extract(epoch FROM clock_timestamp() - written) * 1000)::bigint";

pub(super) struct LeaseRow {
    connection: Connection,
    id: String,
    /// The table as the address names it, and as statements do once it was found.
    table: (String, OnceLock<String>),
    /// The server that answered the last read. A pooler may change it within a connection.
    server: AtomicI64,
    /// Without it, each retry would leave another server process waiting for a row that somebody has locked.
    lock_timeout: String,
    /// The lock's address, for errors.
    lock: String,
}

impl LeaseRow {
    pub(super) fn new(connection: Connection, url: &PostgresUrl, id: String, timeout: Duration) -> Self {
        let (table, lock) = ((url.table.clone(), OnceLock::new()), url.to_string());
        let lock_timeout = format!("{}ms", timeout.as_millis());
        Self { connection, id, table, server: AtomicI64::new(0), lock_timeout, lock }
    }

    fn failed(&self, error: &Error) -> LockError {
        let mut what = describe(error);
        if let (Some(table), Some(&SqlState::INSUFFICIENT_PRIVILEGE)) = (self.table.1.get(), error.code()) {
            what += &format!(" {table} and USAGE on its schema, or name another with table=SCHEMA.NAME");
        }
        LockError::unreachable(&self.lock, &what)
    }

    /// The name of the table for a statement; `None` if it does not exist yet.
    async fn table(&self) -> Result<Option<&String>, LockError> {
        let (named, known) = &self.table;
        if known.get().is_some() {
            return Ok(known.get());
        }
        let found = schema::find(&self.connection.client, named).await;
        Ok(found
            .map_err(|what| LockError::unreachable(&self.lock, &what))?
            .map(|name| known.get_or_init(|| name)))
    }

    /// The ids of all leases. The rows of registers are left out, because their ids are not valid.
    pub(super) async fn ids_in_table(&self) -> Result<Vec<Id>, LockError> {
        let Some(table) = self.table().await? else { return Ok(Vec::new()) };
        let rows = match self.connection.client.query_typed(&format!("SELECT id FROM {table}"), &[]).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Vec::new(),
            rows => rows.map_err(|error| self.failed(&error))?,
        };
        Ok(rows.iter().filter_map(|row| Id::new(row.try_get(0).ok()?).ok()).collect())
    }

    fn unexpected(&self, what: impl ToString) -> LockError {
        LockError::Answer { lock: self.lock.clone(), what: what.to_string() }
    }

    async fn select(&self, table: Option<&String>) -> Result<Row, Error> {
        let (client, head) =
            (&self.connection.client, format!("SELECT pg_is_in_recovery(), {SERVER}, {NOW_MS}"));
        if let Some(table) = table {
            let select = format!(
                "{head}, record, version, server, {AGE_MS} FROM (SELECT) AS one LEFT JOIN {table} ON id = $1"
            );
            match client.query_typed_one(&select, &[(&self.id, Type::TEXT)]).await {
                Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {}
                found => return found,
            }
        }
        // The first write creates the table, so that a reader needs no right to do so.
        client.query_typed_one(&format!("{head}, NULL::text"), &[]).await
    }

    async fn select_on_primary(&self) -> Result<Row, LockError> {
        let row = self.select(self.table().await?).await.map_err(|error| self.failed(&error))?;
        if row.try_get(0).map_err(|error| self.failed(&error))? {
            return Err(LockError::unreachable(&self.lock, IS_STANDBY));
        }
        Ok(row)
    }

    /// Writes the row if it has this version and the SQL `condition` holds. Returns the new version.
    async fn replace(&self, version: u64, record: &str, condition: &str) -> Result<Option<u64>, LockError> {
        let (old, new) = (version.cast_signed(), rand::random_range(1..i64::MAX));
        for _ in 0..2 {
            if let Some(table) = self.table().await? {
                match self.put(table, old, new, record, condition).await {
                    Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {}
                    written => {
                        return Ok(written
                            .map_err(|error| self.failed(&error))?
                            .then_some(new.cast_unsigned()));
                    }
                }
            }
            let created = schema::create(&self.connection.client, &self.table.0).await;
            created.map_err(|what| LockError::unreachable(&self.lock, &what))?;
        }
        Err(LockError::unreachable(&self.lock, "the table of leases was dropped or moved"))
    }

    /// Returns whether the row was written.
    async fn put(
        &self,
        table: &str,
        old: i64,
        new: i64,
        record: &str,
        condition: &str,
    ) -> Result<bool, Error> {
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
        // A write before this server's start does not show that the holder has lived through that.
        let is_own = number(5)? == server;
        let record = if is_own { record } else { record.doubted(server.cast_unsigned()) };
        let is_alive = is_own && number(6)?.max(0).unsigned_abs() < record.expiry_ms;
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
pub(super) struct RegisterRow(pub(super) LeaseRow);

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
