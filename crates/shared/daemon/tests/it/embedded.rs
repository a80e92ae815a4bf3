//! Daemons inside the test's process.

use daemon::Start;
use daemon::cli::Embedded;
use daemon::lifecycle::Lifecycle;
use daemon::settings::{Config, Problems, Program, Values};
use testkit::Process;

static PROGRAM: Program = Program::new("inside", "", "1");

struct Nothing;

impl Config for Nothing {
    fn from_values(_: &Values, _: &mut Problems) -> Option<Self> {
        Some(Self)
    }
}

fn run_with(start: &Start<Nothing>, task: fn()) -> anyhow::Result<()> {
    threads::runtime(1)?.block_on(async {
        drop(tokio::spawn(async move { task() }).await);
        Lifecycle::new(start)?.run(|Nothing, _| Ok(())).await;
        Ok(())
    })
}

async fn embed(flags: &[&str], run: fn(Start<Nothing>) -> anyhow::Result<()>) -> Process {
    let program = testkit::Program::new("inside").args(flags);
    program.embed(move |flags, log| Embedded::start(&PROGRAM, run, flags, log)).await
}

#[tokio::test]
async fn each_has_its_own_log_and_level() {
    let run = |start: Start<Nothing>| {
        run_with(&start, || {
            tracing::debug!("a detail");
            tracing::info!("a task has run");
        })
    };
    let (mut detailed, mut plain) = (embed(&["--log-level", "debug"], run).await, embed(&[], run).await);
    for (daemon, lines) in [(&mut plain, 1), (&mut detailed, 2)] {
        daemon.logs("a task has run").await;
        assert_eq!(daemon.log().len(), lines, "{:?}", daemon.log());
    }
}

#[tokio::test]
#[should_panic = "inside panicked or did not end well"]
async fn a_panic_in_a_task_fails_the_test() {
    embed(&[], |start| run_with(&start, || panic!("a defect"))).await.logs("a defect").await;
}

#[tokio::test]
#[should_panic = "inside panicked or did not end well"]
async fn an_exit_code_other_than_0_fails_the_test() {
    embed(&[], |start| run_with(&start, || ()).and(Err(anyhow::anyhow!("a failure")))).await;
}
