//! Finds and creates the table of leases.
//!
//! A name without a schema means another table to each login that has a schema of its own, and two tables are two
//! holders. So a table of that name anywhere in the database is used before a second one is made, and a name that
//! several schemas have is refused.

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use super::connection::describe;

const COLUMNS: &str = "(id text PRIMARY KEY, version bigint NOT NULL, record text NOT NULL, \
    server bigint NOT NULL, written timestamptz NOT NULL)";
const IS_NAMED: &str = "relkind IN ('r', 'p', 'v', 'f') AND relpersistence <> 't' AND relname =";

/// The name for a statement. The quotes allow a name that is a keyword.
fn quoted(table: &str) -> String {
    format!("\"{}\"", table.replace('.', "\".\""))
}

/// The name by which statements reach the table; `None` if there is none yet.
pub(super) async fn find(client: &Client, table: &str) -> Result<Option<String>, String> {
    if table.contains('.') {
        return Ok(Some(quoted(table)));
    }

    let question =
        format!("SELECT relnamespace::regnamespace::text FROM pg_class WHERE {IS_NAMED} $1 ORDER BY 1");
    let rows = client.query_typed(&question, &[(&table, Type::NAME)]).await;
    let schemas = rows.and_then(|rows| rows.iter().map(|row| row.try_get(0)).collect());
    let schemas: Vec<String> = schemas.map_err(|error| describe(&error))?;

    match &schemas[..] {
        [] => Ok(None),
        [schema] => Ok(Some(format!("{schema}.{}", quoted(table)))),
        _ => Err(format!(
            "the schemas {} each have a table {table}; give all runners of a job one with table=SCHEMA.{table}",
            schemas.join(", ")
        )),
    }
}

/// Creates the table, unless another runner has just done so, in whichever schema.
pub(super) async fn create(client: &Client, table: &str) -> Result<(), String> {
    let create = format!("CREATE TABLE IF NOT EXISTS {} {COLUMNS}", quoted(table));
    // One transaction, whose second look comes after the lock. A name with a schema never matches.
    let statements = format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(hashtext('gone {table}')); \
         DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_class WHERE {IS_NAMED} '{table}') THEN {create}; END IF; END $$"
    );
    let Err(error) = client.batch_execute(&statements).await else { return Ok(()) };
    let raced = [SqlState::UNIQUE_VIOLATION, SqlState::DUPLICATE_TABLE, SqlState::DUPLICATE_OBJECT];
    if error.code().is_some_and(|code| raced.contains(code)) {
        return Ok(());
    }
    Err(format!(
        "cannot create the table of leases ({}); let an administrator run `{create}` and grant SELECT, INSERT and \
         UPDATE on it",
        error.as_db_error().map_or_else(|| describe(&error), |error| error.message().to_owned())
    ))
}
