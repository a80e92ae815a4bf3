//! Tries the ways to connect to the service in turn.

use std::io;

/// Connects in the best way that works. `ways` has the best first.
pub(crate) async fn best_connection<Way: Copy, Connection, Connecting>(
    ways: &[Way],
    connect: impl Fn(Way) -> Connecting,
) -> io::Result<Connection>
where
    Connecting: Future<Output = io::Result<Connection>>,
{
    let (rank, connection) = first_connection(ways, &connect).await?;

    // A service that is starting may have opened all its sockets between two attempts. Without a second look, it would
    // see this one client under a substitute address.
    let better = first_connection(&ways[..rank], &connect).await;
    Ok(better.map_or(connection, |(_, connection)| connection))
}

/// Returns the index of the first way that works, and its connection. A timeout ends the search.
async fn first_connection<Way: Copy, Connection, Connecting>(
    ways: &[Way],
    connect: &impl Fn(Way) -> Connecting,
) -> io::Result<(usize, Connection)>
where
    Connecting: Future<Output = io::Result<Connection>>,
{
    let mut last_error = io::ErrorKind::ConnectionRefused.into();

    for (rank, way) in ways.iter().enumerate() {
        match connect(*way).await {
            Ok(connection) => return Ok((rank, connection)),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    /// The way that is chosen if the service opens `sockets` after it has refused so many attempts.
    async fn chosen(sockets: &[&str], refusals: usize) -> io::Result<&'static str> {
        let attempts = Cell::new(0);
        let connect = |way: &'static str| {
            attempts.set(attempts.get() + 1);
            let listens = attempts.get() > refusals && sockets.contains(&way);
            ready(if listens { Ok(way) } else { Err(io::ErrorKind::ConnectionRefused.into()) })
        };

        best_connection(&["IPv4", "IPv6"], connect).await
    }

    #[tokio::test]
    async fn a_service_that_starts_between_two_attempts_is_reached_in_the_best_way() {
        assert_eq!(chosen(&["IPv4", "IPv6"], 1).await.unwrap(), "IPv4");
    }

    #[tokio::test]
    async fn a_worse_way_is_used_only_if_the_service_has_no_better_one() {
        assert_eq!(chosen(&["IPv4", "IPv6"], 0).await.unwrap(), "IPv4");
        assert_eq!(chosen(&["IPv6"], 0).await.unwrap(), "IPv6");
        assert_eq!(chosen(&[], 0).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}
