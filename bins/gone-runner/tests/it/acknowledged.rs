//! What `send` reports as delivered, the command has read.

use std::collections::HashSet;

use testkit::{TempDir, eventually};

use crate::harness::{SOON, Setup, done, fails, folder_lock, holds, lines, record};

/// Reads a byte at a time.
const SHELL: &str = r#"while read -r message; do echo "$message" >> "$OUT"; sleep 0.05; done"#;
/// Reads all that the pipe has.
const BUFFERED: &str =
    r#"exec perl -ne 'BEGIN { $| = 1 } print; select undef, undef, undef, 0.05' >> "$OUT""#;

#[tokio::test]
async fn a_move_loses_at_most_the_message_in_hand() {
    const MESSAGES: usize = 60;

    for job in [SHELL, BUFFERED] {
        let ((_dir, file), lock_dir) = (record(), TempDir::new());
        let lock = folder_lock(&lock_dir);
        let setup = Setup::in_folder(&lock_dir).env("OUT", &file).flags(&["--max-pending", "8"]).shell(job);
        let mut first = setup.start("first");
        holds(&mut first).await;
        let mut second = setup.start("second");
        second.listening("api").await;

        let input: String = (0..MESSAGES).map(|number| format!("{number}\n")).collect();
        let send = ["send", "--id", "job", "--lock", &lock, "--each-line", "--wait", "--timeout", "60s"];
        tokio::join!(done(&send, &input), async {
            eventually("the first message", SOON, async || lines(&file).first().cloned()).await;
            done(&["step-down", "--id", "job", "--lock", &lock], "").await;
        });

        eventually("the other messages", SOON, async || {
            (lines(&file).into_iter().collect::<HashSet<_>>().len() >= MESSAGES - 1).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_job_that_reads_nothing_acknowledges_nothing_and_can_be_moved() {
    let lock_dir = TempDir::new();
    let lock = folder_lock(&lock_dir);
    let setup = Setup::in_folder(&lock_dir).flags(&["--max-pending", "1"]).shell("exec sleep 600");
    let mut first = setup.start("first");
    holds(&mut first).await;
    let mut second = setup.start("second");
    second.listening("api").await;

    // The second one waits behind a full queue.
    for _ in 0..2 {
        let said = fails(1, &["send", "--id", "job", "--lock", &lock, "--timeout", "1s", "hello"], "").await;
        assert!(said.contains("did not acknowledge"), "{said}");
    }
    done(&["step-down", "--id", "job", "--lock", &lock], "").await;
}

#[tokio::test]
async fn a_message_in_a_pipe_that_the_job_closes_is_refused() {
    let lock_dir = TempDir::new();
    let lock = folder_lock(&lock_dir);
    let mut runner = Setup::in_folder(&lock_dir).shell("head -c 1; exec sleep 600 <&-").start("runner");
    holds(&mut runner).await;

    let said = fails(1, &["send", "--id", "job", "--lock", &lock, "--timeout", "60s", "hello"], "").await;
    assert!(said.contains("closed its stdin"), "{said}");
}
