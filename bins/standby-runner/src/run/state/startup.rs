//! Whether a runner has started with the ports and units that `protect` has added.

use super::node::{Node, Startup};

impl Node {
    pub(crate) fn awaits_restart(&self) -> bool {
        is_started_by_systemd() && self.would_start_differently()
    }

    /// Why this runner has started without the ports and units that the group has now.
    pub(crate) fn amendments_failure(&self) -> Option<&String> {
        let Startup { own, accepted: tried, failure, .. } = &self.startup;
        let has_tried_these =
            own.amended(&self.amendments()).has_same_ports_and_service(&own.amended(&tried.amendments));
        failure.as_ref().filter(|_| has_tried_these)
    }

    /// Whether a start would try other ports or units than the last one did.
    fn would_start_differently(&self) -> bool {
        let wanted = self.startup.own.amended(&self.amendments());
        !wanted.has_same_ports_and_service(&self.run) && self.amendments_failure().is_none()
    }

    /// Why this runner has other ports or units than the group wants, and what to do.
    pub(crate) fn unapplied_amendments(&self) -> Option<String> {
        if self.startup.own.amended(&self.amendments()).has_same_ports_and_service(&self.run) {
            return None;
        }

        Some(match self.amendments_failure() {
            Some(why) => format!(
                "the runner lacks the ports and units of `protect` ({why}): correct that and restart the runner, or take \
                 them back with `standby-runner protect --undo`"
            ),
            _ if is_started_by_systemd() => {
                "the runner restarts for the ports and units of `protect` when all machines are in sync: wait for that".to_owned()
            }
            _ => "the runner lacks the ports and units of `protect`: restart the runners one at a time".to_owned(),
        })
    }
}

/// A runner that nothing would start again must not exit.
fn is_started_by_systemd() -> bool {
    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == std::process::id().to_string())
}
