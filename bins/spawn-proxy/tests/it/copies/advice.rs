//! Every command that `status` advises can be pasted into a shell, and the nodes then end up equal.

use replication::Repair;
use testkit::eventually;
use testkit::http::ask;

use super::absent::route;
use super::operator::Site;
use super::service::{Fault, Service};
use super::{in_front_of, primary_mode, three};
use crate::harness::SOON;

/// No repair needs more commands than this for three nodes.
const MAX_COMMANDS: usize = 4;

#[expect(dead_code, reason = "a new kind of repair does not compile until it names the test that pastes it")]
fn test_that_pastes(repair: &Repair) -> fn() {
    match repair {
        Repair::Replace { needs_deactivation: false, .. } => node_that_has_a_write_twice,
        Repair::Replace { needs_deactivation: true, .. } => parked_node,
        Repair::Overrule { .. } => two_nodes_that_differ_from_the_primary,
        Repair::Resend { needs_activation: false, .. } => active_node_that_has_missed_writes,
        Repair::Resend { needs_activation: true, .. } => inactive_node_that_has_missed_writes,
        Repair::RetryDeadLetters(_) => node_with_a_dead_letter,
        Repair::DeclareInSync { needs_activation: false, .. } => unchecked_node,
        Repair::DeclareInSync { needs_activation: true, .. } => inactive_node_that_has_missed_writes,
        Repair::Activate(_) => inactive_node_that_has_missed_nothing,
        Repair::FinishClone(_) | Repair::CancelClone(_) => clone_that_waits_for_a_person,
        Repair::Forget(_) => absent_node_with_translations,
    }
}

/// Sets the situation up once for each of the `expected` commands, and pastes that one. Whatever is left to repair
/// then gets the first advice.
async fn paste_each(expected: &[&str], situation: impl AsyncFn() -> Site) {
    for choice in 0..expected.len() {
        let site = situation().await;
        let expected: Vec<String> = expected.iter().map(|words| site.line(words)).collect();
        eventually(format!("status to advise {expected:#?}"), SOON, async || {
            (site.run("status").await.commands() == expected).then_some(())
        })
        .await;

        follow(&site, &expected[choice]).await;
        for _ in 1..MAX_COMMANDS {
            let Some(next) = site.run("status").await.commands().into_iter().next() else { break };
            follow(&site, &next).await;
        }

        assert_eq!(site.run("status").await.commands(), [""; 0], "after {}", expected[choice]);
        assert_nodes_serve_and_are_equal(&site).await;
    }
}

/// Does what the advice leaves to a person, and pastes its command.
async fn follow(site: &Site, command: &str) {
    let words: Vec<&str> = command.split(' ').collect();
    if ["in-sync", "finish-clone"].contains(&words[2]) {
        site.copy(words[3]).set_data(site.copies[0].data());
    }

    site.paste(&format!("echo y | {command}")).await.assert_succeeded();
}

async fn assert_nodes_serve_and_are_equal(site: &Site) {
    assert_eq!(site.proxy.post("/counter", "").await.status, 200);
    site.proxy.caught_up().await;

    let states = site.states().await;
    assert!(states.iter().all(|state| ["serving", "primary"].contains(&state.as_str())), "{states:?}");

    // Ids and ETags may be each node's own.
    let content = |copy: &Service| {
        let data = copy.data();
        let mut bodies: Vec<String> = data.items.into_values().map(|(body, _)| body).collect();
        bodies.sort();
        (data.counter, bodies)
    };
    for copy in &site.copies[1..states.len()] {
        assert_eq!(content(copy), content(&site.copies[0]), "{}", copy.addr);
    }
}

/// Three nodes in primary mode that have one item.
async fn healthy() -> Site {
    let copies = three(false);
    let site = Site::start(primary_mode(&copies), copies).await;
    site.proxy.put("/items/a", "1").await;
    site.proxy.all_serve().await;
    site
}

async fn with_inactive_node() -> Site {
    let site = healthy().await;
    assert_eq!(site.proxy.change(site.copies[2].addr, r#"{"active":false}"#).await, 202);
    site
}

#[tokio::test]
async fn node_that_has_a_write_twice() {
    paste_each(&["node replace C --with B", "node in-sync C"], async || {
        let site = healthy().await;
        site.copies[2].fail(Fault::DiesAfter);
        site.proxy.post("/counter", "").await;
        site
    })
    .await;
}

#[tokio::test]
async fn two_nodes_that_differ_from_the_primary() {
    let about_b = ["node replace B --with A", "node replace A --with B", "node in-sync B"];
    let about_c = ["node replace C --with A", "node replace A --with C", "node in-sync C"];

    paste_each(&[about_b, about_c].concat(), async || {
        let site = healthy().await;
        site.copies[0].fail(Fault::Answers(409));
        site.proxy.post("/counter", "").await;
        site
    })
    .await;
}

#[tokio::test]
async fn inactive_node_that_has_missed_writes() {
    paste_each(&["node resend C", "node replace C --with B", "node in-sync C"], async || {
        let site = with_inactive_node().await;
        site.proxy.post("/counter", "").await;
        site.proxy.caught_up().await;
        site
    })
    .await;
}

#[tokio::test]
async fn active_node_that_has_missed_writes() {
    paste_each(&["node resend C", "node replace C --with B", "node in-sync C"], async || {
        let site = with_inactive_node().await;
        site.proxy.post("/counter", "").await;
        site.proxy.caught_up().await;
        assert_eq!(site.proxy.change(site.copies[2].addr, r#"{"active":true}"#).await, 202);
        site
    })
    .await;
}

#[tokio::test]
async fn inactive_node_that_has_missed_nothing() {
    paste_each(&["node replace C --with B", "node activate C"], with_inactive_node).await;
}

#[tokio::test]
async fn node_with_a_dead_letter() {
    paste_each(&["node retry C", "node replace C --with B", "node in-sync C"], async || {
        let copies = three(false);
        let site = Site::start(in_front_of(&copies).and(&["--max-attempts", "1"]), copies).await;

        (0..1000).for_each(|_| site.copies[2].fail(Fault::Answers(503)));
        site.proxy.put("/items/a", "1").await;
        assert_eq!(site.proxy.out_of_sync(site.copies[2].addr).await["reason"], "dead-letter");
        site.copies[2].stop_failing();
        site
    })
    .await;
}

#[tokio::test]
async fn unchecked_node() {
    paste_each(&["node in-sync C", "node replace C --with B"], async || {
        let copies = three(false);
        let site = Site::start(in_front_of(&copies), copies).await;

        // This write leaves nothing to probe.
        site.proxy.post("/counter", "").await;
        site.proxy.caught_up().await;
        site.proxy.maintain(&site.copies[2], || ()).await;
        site
    })
    .await;
}

#[tokio::test]
async fn new_node() {
    paste_each(&["node replace C --with B", "node in-sync C"], async || {
        let copies = three(false);
        let site = Site::start(in_front_of(&copies[..2]), copies).await;

        site.proxy.post("/counter", "").await;
        site.proxy.caught_up().await;
        assert_eq!(site.proxy.change(site.copies[2].addr, r#"{"active":true}"#).await, 201);
        site
    })
    .await;
}

#[tokio::test]
async fn parked_node() {
    paste_each(&["node replace C --with B"], async || {
        let copies = three(false);
        let site = Site::start(in_front_of(&copies).and(&["--max-pending-bytes", "100KiB"]), copies).await;

        site.copies[2].kill().await;
        site.proxy.healthy(site.copies[2].addr, false).await;
        for number in 0..40 {
            assert_eq!(site.proxy.put(&format!("/items/{number}"), &"x".repeat(4000)).await.status, 200);
        }

        assert_eq!(site.proxy.queue(site.copies[2].addr).await["state"], "parked");
        site.copies[2].resume();
        site
    })
    .await;
}

#[tokio::test]
async fn clone_that_waits_for_a_person() {
    paste_each(&["node finish-clone C", "node cancel-clone C"], async || {
        let copies = three(false);
        let site = Site::without_clone_command(in_front_of(&copies[..2]), copies).await;
        site.proxy.put("/items/a", "1").await;

        let begun = site.run("node replace C --with A --yes").await;
        begun.assert_succeeded();
        assert_eq!(begun.commands(), [site.line("node finish-clone C")]);
        site
    })
    .await;
}

#[tokio::test]
async fn absent_node_with_translations() {
    paste_each(&["node forget C"], async || {
        let copies = three(true);
        let site = Site::start(primary_mode(&copies), copies).await;
        site.proxy.create("1").await;
        site.proxy.all_serve().await;

        assert_eq!(ask("DELETE", &route(site.copies[2].addr)).of(site.proxy.api).await.status, 200);
        site
    })
    .await;
}
