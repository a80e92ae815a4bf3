//! How many nodes a lookup gives.

use common::ring::{Ranking, Router as _};

use super::catalog::Service;

/// Why a lookup gives no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    /// The requested maximum is below the requested minimum.
    #[error("max cannot be less than min: max is {max}, min is {min}")]
    MaxBelowMin {
        /// The requested minimum.
        min: i64,
        /// The requested maximum.
        max: i64,
    },
    /// The service has fewer nodes than the requested minimum.
    #[error("not enough nodes: min is {min}, and the service has {nodes}")]
    TooFewNodes {
        /// The requested minimum.
        min: i64,
        /// How many there are.
        nodes: usize,
    },
}

/// How many of `nodes` nodes a lookup gives: `max` of them, or all if there are fewer.
///
/// Zero and less count as none, so that `min` of zero is content with an empty ranking.
///
/// # Errors
/// `max` is less than `min`, or there are fewer nodes than `min`.
pub fn count(nodes: usize, min: i64, max: i64) -> Result<usize, Shortage> {
    if max < min {
        return Err(Shortage::MaxBelowMin { min, max });
    }
    if i64::try_from(nodes).is_ok_and(|nodes| nodes < min) {
        return Err(Shortage::TooFewNodes { min, nodes });
    }
    Ok(usize::try_from(max).unwrap_or(0).min(nodes))
}

/// Leaves in `ranking` as many nodes of `service` for `key` as [`count`] says.
///
/// # Errors
/// Those of [`count`]. `ranking` is not touched then.
pub fn select(
    service: &Service,
    key: &[u8],
    min: i64,
    max: i64,
    ranking: &mut Ranking,
) -> Result<(), Shortage> {
    let count = count(service.rings.len(), min, max)?;
    service.rings.route(key, count, ranking);
    Ok(())
}
