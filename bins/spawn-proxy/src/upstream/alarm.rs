//! A timeout that many exchanges share, one after the other.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::time::{Instant, Sleep, sleep_until};

/// A timer that stays set between exchanges. Each deadline is usually later than the one before, so the timer is
/// moved only when it rings too early: once for each length of the timeout, and not for each request.
#[derive(Default)]
pub(super) struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    /// Resolves at `deadline`.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let timer = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if timer.deadline() > deadline {
            timer.as_mut().reset(deadline);
        }
        loop {
            ready!(timer.as_mut().poll(context));
            if timer.deadline() == deadline {
                return Poll::Ready(());
            }
            timer.as_mut().reset(deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn it_rings_at_the_last_deadline_whatever_came_before() {
        const LAST: Duration = Duration::from_millis(50);
        for earlier in [Duration::from_millis(5), LAST, Duration::from_secs(3600)] {
            let (mut alarm, start) = (Alarm::default(), Instant::now());
            let _ = poll_fn(|context| Poll::Ready(alarm.poll(context, start + earlier))).await;
            poll_fn(|context| alarm.poll(context, start + LAST)).await;
            assert!((LAST..Duration::from_secs(30)).contains(&start.elapsed()), "after one of {earlier:?}");
        }
    }
}
