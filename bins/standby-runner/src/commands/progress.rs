//! Shows on a terminal how far a command has come.

use std::convert::Infallible;
use std::io::{IsTerminal, stderr};
use std::time::Duration;

use service_needs::trees::size_of;
use standby_setup::{ProgressBar, byte_bar, byte_counter};

use super::group::Group;
use crate::config::Config;
use crate::copy::DATA;
use crate::protocol::{Call, Details};

const ASK_EVERY: Duration = Duration::from_millis(250);

/// For work that reads the whole data `times` times. This machine's copy tells the size, so without one there is no
/// estimate.
pub(super) async fn over_the_data(config: &Config, work: &str, times: u64) -> ProgressBar {
    // Measuring takes a walk over all files, which a script should not pay for.
    if !stderr().is_terminal() {
        return ProgressBar::hidden();
    }

    let data: Vec<_> = config.state_dir().iter().map(|state_dir| state_dir.join(DATA)).collect();
    match threads::blocking(move || size_of(&data)).await * times {
        0 => byte_counter(work),
        total => byte_bar(work, total),
    }
}

/// Follows the primary's comparison, for as long as it is polled.
pub(super) async fn of_comparison(config: &Config, group: &Group) -> Infallible {
    let standbys = group.record.copies.len().saturating_sub(1);
    let progress = over_the_data(config, "comparing with each standby", standbys as u64).await;

    while !progress.is_hidden() {
        tokio::time::sleep(ASK_EVERY).await;
        if let Ok((primary, _)) = group.call_primary::<Details>(&Call::Status).await {
            progress.set_position(primary.verified_bytes);
        }
    }
    std::future::pending().await
}
