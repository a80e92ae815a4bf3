//! A child with a fence. The part of a cgroup is tested on the machines of `crates/testing/system-tests/tests/installed`.

use std::time::Duration;

use rustix::process::Signal;
use supervise::{Fence, Spec, Why};
use testkit::{TempDir, eventually};

use crate::support::{LIMIT, SLACK, Test, end, far, run, send, shell, within};

pub(crate) fn tests() -> Vec<Test> {
    vec![
        ("a_fence_is_closed_before_any_end_is_reported", || run(closed_at_each_end())),
        ("a_fence_can_spare_what_a_finished_job_has_launched", || run(spared())),
        ("a_command_that_cannot_start_leaves_no_permit", || run(not_started())),
    ]
}

/// Its stop command is slow, and succeeds only after the permit is gone.
fn fence(dir: &TempDir) -> Fence {
    let line = format!("cd {} && sleep 0.3 && ! test -e permit && touch stopped", dir.display());
    let stop_command = ["sh", "-c", &line].map(Into::into).to_vec();
    Fence { permit: Some(dir.join("permit")), stop_command, ..Fence::default() }
}

async fn closed_at_each_end() {
    for why in [Why::Exited, Why::Stopped, Why::DeadlineReached, Why::GuardLost] {
        let dir = TempDir::new();
        let spec = shell("test -e permit && touch ran; until test -e exit; do sleep 0.05; done");
        let child = spec.directory(&*dir).fence(fence(&dir)).spawn(far()).await.unwrap();
        eventually("the child to find its permit", LIMIT, async || dir.join("ran").exists().then_some(()))
            .await;

        match why {
            Why::Exited => drop(dir.write("exit", "")),
            Why::Stopped => child.stop().unwrap(),
            Why::DeadlineReached => child.rearm(within(SLACK)).unwrap(),
            Why::GuardLost => send(child.guard_pid(), Signal::KILL),
        }
        assert_eq!(end(&child).await.why, why);
        assert!(dir.join("stopped").exists(), "{why:?}");
    }
}

async fn spared() {
    for (line, is_stopped) in [("true", false), ("sleep 600", true)] {
        let dir = TempDir::new();
        let fence = Fence { permit: None, spares_after_exit: true, ..fence(&dir) };
        let child = shell(line).fence(fence).spawn(within(SLACK + Duration::from_secs(1))).await.unwrap();

        end(&child).await;
        assert_eq!(dir.join("stopped").exists(), is_stopped, "{line}");
    }
}

async fn not_started() {
    let dir = TempDir::new();
    Spec::new("no-such-command-anywhere").fence(fence(&dir)).spawn(far()).await.unwrap_err();
    assert!(!dir.join("permit").exists() && !dir.join("stopped").exists());
}
