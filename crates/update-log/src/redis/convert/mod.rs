//! Converts a log of format 1.

use redis::aio::MultiplexedConnection;

use super::options::{RedisOptions, StoreError};

pub(super) async fn convert(_: &mut MultiplexedConnection, options: &RedisOptions) -> Result<(), StoreError> {
    Err(options.unavailable("it has format 1"))
}
