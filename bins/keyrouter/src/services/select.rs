//! Applies `min` and `max` to a lookup.

use common::ring::Ranking;

use super::catalog::Service;

/// Why a lookup cannot satisfy `min` and `max`.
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
        /// The service's node count.
        nodes: usize,
    },
}

/// Number of nodes to return out of `nodes`: `max`, or all if there are fewer.
///
/// Negative values act as zero, and a `min` of zero allows an empty result.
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

/// Fills `ranking` with the best nodes of `service` for `key`; [`count`] decides how many.
///
/// # Errors
/// Same as [`count`]. `ranking` is then left unchanged.
pub fn select(
    service: &Service,
    key: &[u8],
    min: i64,
    max: i64,
    ranking: &mut Ranking,
) -> Result<(), Shortage> {
    let count = count(service.hosts(), min, max)?;
    service.route(key, count, ranking);
    Ok(())
}
