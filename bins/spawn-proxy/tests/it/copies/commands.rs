//! `spawn-proxy node` asks before it overwrites, and can be run again after a failure. `status` names its checks.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::{Pki, RedisServer, TempDir, eventually};

use super::operator::{Ended, Site, shell};
use super::service::{Data, Fault};
use super::{in_front_of, primary_mode, three};
use crate::harness::{Flags, SOON};
use crate::shared_log::Database;

/// B has applied a write twice, so the counters are 1, 2 and 1.
async fn with_b_out_of_sync(more_flags: &[&str]) -> Site {
    let copies = three(false);
    let site = Site::start(primary_mode(&copies).and(more_flags), copies).await;
    site.proxy.put("/items/a", "1").await;
    site.proxy.all_serve().await;

    site.copies[1].fail(Fault::DiesAfter);
    site.proxy.post("/counter", "").await;
    site.proxy.out_of_sync(site.copies[1].addr).await;
    site.proxy.caught_up().await;
    site
}

async fn assert_untouched(site: &Site) {
    assert_eq!(site.counters(), [1, 2, 1]);
    assert_eq!(site.states().await, ["primary", "out-of-sync", "serving"]);
}

#[tokio::test]
async fn an_overwrite_shows_its_direction_and_needs_a_yes() {
    let site = with_b_out_of_sync(&[]).await;
    let replace = site.line("node replace B --with C");

    let unanswered = site.paste(&replace).await;
    unanswered.assert_failed(1, "add --yes");
    let direction =
        format!("This overwrites {} with the data of {}.", site.copies[1].addr, site.copies[2].addr);
    assert!(unanswered.stdout.starts_with(&direction), "{}", unanswered.stdout);

    for answer in ["n", "", "yes please not"] {
        site.paste(&format!("echo {answer} | {replace}")).await.assert_failed(1, "nothing was changed");
    }
    assert_untouched(&site).await;

    site.paste(&format!("echo YES | {replace}")).await.assert_succeeded();
    assert_eq!(site.counters(), [1; 3]);
}

#[tokio::test]
async fn what_cannot_work_is_refused_before_any_change() {
    let site = with_b_out_of_sync(&[]).await;

    site.run("node replace B --yes").await.assert_failed(2, "--with NODE");
    site.run("node replace B --with B --yes").await.assert_failed(2, "named twice");
    site.run("node replace nobody --with A --yes").await.assert_failed(2, "no node has the name nobody");
    site.run("node replace A --with 127.0.0.1:1 --yes").await.assert_failed(1, "not in the list");
    site.run("node resend B").await.assert_failed(1, "no missed writes");
    site.run("node retry B").await.assert_failed(1, "has no dead letters");
    site.run("node forget B --yes").await.assert_failed(1, "not an absent node");
    site.run("node cancel-clone B").await.assert_failed(1, "no clone");
    assert_untouched(&site).await;

    site.copies[1].kill().await;
    site.proxy.healthy(site.copies[1].addr, false).await;
    site.run("node replace A C --with B --yes").await.assert_failed(1, "does not respond");
    assert_untouched(&site).await;
}

#[tokio::test]
async fn an_answer_is_void_once_the_nodes_have_changed() {
    let site = with_b_out_of_sync(&[]).await;
    let go = site.dir.join("go");
    let answer = format!("until [ -e {} ]; do sleep 0.02; done; echo y", go.display());
    let asking = shell(&format!("({answer}) | {}", site.line("node replace B --with C")));
    eventually("the question", SOON, async || asking.stdout().concat().contains("is lost").then_some(()))
        .await;

    site.copies[1].set_data(site.copies[0].data());
    assert_eq!(site.proxy.act(site.copies[1].addr, "in-sync").await.status, 200);
    fs::write(go, "").unwrap();

    site.finish(asking).await.assert_failed(1, "has changed since it was shown");
}

#[tokio::test]
async fn a_node_that_is_out_of_sync_replaces_the_others_only_if_all_are_named() {
    let site = with_b_out_of_sync(&[]).await;

    let refused = site.run("node replace A --with B --yes").await;
    refused.assert_failed(1, "overwrite all nodes in sync");
    assert_untouched(&site).await;

    site.paste(&format!("{} --yes", refused.suggestion())).await.assert_succeeded();
    assert_eq!(site.counters(), [2; 3]);
    site.proxy.all_serve().await;
}

#[tokio::test]
async fn the_backlog_of_a_source_does_not_undo_the_overruling() {
    let site = with_b_out_of_sync(&[]).await;

    // B gives each of these items another id than its client was told, but only after it has been declared in sync.
    let mut data = site.copies[1].data();
    data.items.insert("extra".into(), Default::default());
    site.copies[1].set_data(data);
    site.copies[1].slow_down(Duration::from_millis(700));
    for body in ["1", "2", "3", "4"] {
        site.proxy.create(body).await;
    }

    site.run("node replace A C --with B --yes").await.assert_succeeded();
    site.proxy.all_serve().await;
    assert_eq!(site.copies.each_ref().map(|copy| copy.data().items.len()), [6; 3]);
}

#[tokio::test]
async fn a_failed_clone_shows_the_nodes_and_how_to_go_on() {
    let site = with_b_out_of_sync(&[]).await;
    let refuse = site.dir.write("refuse", "");

    let failed = site.run("node replace A C --with B --yes").await;
    failed.assert_failed(1, "the disk is full");
    assert_eq!(
        failed.stdout.lines().filter(|line| line.starts_with("node ") && line.contains(" inactive ")).count(),
        2
    );
    assert_eq!(site.proxy.get("/items/a").await.text(), "1");

    fs::remove_file(refuse).unwrap();
    site.paste(&format!("echo y | {}", failed.suggestion())).await.assert_succeeded();
    assert_eq!(site.counters(), [2; 3]);
}

#[tokio::test]
async fn a_clone_that_copies_nothing_is_a_failure() {
    let copies = three(false);
    let flags = in_front_of(&copies[..2]).and(&["--clone-command", "true", "--timeout", "2s"]);
    let site = Site::without_clone_command(flags, copies).await;
    site.proxy.put("/items/a", "1").await;

    site.run("node replace C --with A --yes").await.assert_failed(1, "does not return to service");
}

#[tokio::test]
async fn an_interrupted_replace_is_taken_up_without_a_second_clone() {
    let site = with_b_out_of_sync(&[]).await;
    let first_run = shell(&format!("exec {}", site.line("node replace B --with C --yes")));
    site.clone_command_runs().await;

    first_run.signal(Signal::INT);
    let interrupted = Ended::of(first_run).await;
    interrupted.assert_failed(1, "interrupted while waiting for the clone");
    assert!(interrupted.commands().contains(&site.line("node cancel-clone B")), "{}", interrupted.stdout);

    let impatient = Ended::of(shell(&format!("{} --wait 100ms", interrupted.suggestion()))).await;
    impatient.assert_failed(1, "gave up waiting for the clone");

    let last_run = shell(interrupted.suggestion());
    eventually("it to wait", SOON, async || {
        last_run.stdout().concat().contains("being copied").then_some(())
    })
    .await;
    site.finish(last_run).await.assert_succeeded();

    assert_eq!(site.counters(), [1; 3]);
    assert_eq!(site.proxy.process.log().iter().filter(|line| line.contains("clone started")).count(), 1);
}

#[tokio::test]
async fn a_resend_goes_on_from_each_of_its_steps() {
    for steps_made in 0..3 {
        let copies = three(false);
        let site = Site::start(primary_mode(&copies), copies).await;
        let returning = site.copies[2].addr;
        site.proxy.post("/counter", "").await;
        site.proxy.caught_up().await;
        assert_eq!(site.proxy.change(returning, r#"{"active":false}"#).await, 202);
        site.proxy.post("/counter", "").await;
        site.run("node activate C").await.assert_failed(1, "may lack the writes from 2 on");

        if steps_made > 0 {
            assert_eq!(site.proxy.change(returning, r#"{"active":true,"maintenance":true}"#).await, 202);
        }
        if steps_made > 1 {
            assert_eq!(site.proxy.act(returning, "sync?from=2&repeat=false").await.status, 202);
        }
        site.proxy.post("/counter", "").await;

        for _ in 0..2 {
            site.run("node resend C").await.assert_succeeded();
            site.proxy.caught_up().await;
            assert_eq!(site.counters(), [3; 3], "after {steps_made} steps");
        }
    }
}

#[tokio::test]
async fn an_overtaken_dead_letter_is_retried_only_on_request() {
    let copies = three(false);
    let site = Site::start(in_front_of(&copies).and(&["--max-attempts", "1"]), copies).await;
    (0..1000).for_each(|_| site.copies[2].fail(Fault::Answers(503)));
    site.proxy.put("/items/a", "1").await;
    site.proxy.out_of_sync(site.copies[2].addr).await;
    site.run("node retry C").await.assert_failed(1, "does not return to service");

    site.copies[2].stop_failing();
    site.proxy.put("/items/b", "2").await;
    site.proxy.caught_up().await;
    assert!(!site.run("status").await.stdout.contains("node retry"));
    site.run("node retry C").await.assert_failed(1, "add --reorder");

    site.run("node retry C --reorder").await.assert_succeeded();
    assert_eq!(site.copies[2].data(), site.copies[0].data());
}

#[tokio::test]
async fn advice_at_a_follower_has_the_flags_that_reach_it_and_no_secret() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let redis = RedisServer::start().await;
    let log = ["--log", &redis.log_url()];
    let site = with_b_out_of_sync(&log).await;

    let dir = TempDir::new();
    let token_file = dir.write("the token", TOKEN);
    let config = dir.write("my proxy.toml", format!("api.token-file = {token_file:?}"));
    let follower =
        primary_mode(&site.copies).and(&log).and(&["--config", config.to_str().unwrap()]).spawn().await;

    let port = follower.api.port();
    let status = format!("SPAWN_PROXY_API_PORT={port} spawn-proxy status --config '{}'", config.display());
    let advised = eventually("the follower to reach the leader", SOON, async || {
        Some(site.paste(&status).await).filter(|ended| !ended.commands().is_empty())
    })
    .await;
    assert!(!advised.stdout.contains(TOKEN));

    let without_token = format!("spawn-proxy node in-sync {} --api-port {port}", site.copies[1].addr);
    site.paste(&without_token).await.assert_failed(78, "--api-token-file");

    site.paste(&format!("echo y | {}", advised.commands()[0])).await.assert_succeeded();
    assert_eq!(site.counters(), [1; 3]);
}

#[tokio::test]
async fn the_commands_reach_an_api_with_tls_and_a_token() {
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let token_file = dir.write("token", "0123456789abcdef0123456789abcdef");
    let copies = three(false);

    let inactive = format!("{},inactive", copies[2].addr);
    let flags = in_front_of(&copies[..2]).and(&["--node", &inactive]).tls(&pki);
    let site = Site::start(flags.and(&["--api-token-file", token_file.to_str().unwrap()]), copies).await;
    site.copies[..2].iter().for_each(|copy| copy.set_data(Data { counter: 7, ..Data::default() }));

    let access = format!(
        "--tls-cert {} --tls-key {} --api-token-file {}",
        pki.certificate.display(),
        pki.key.display(),
        token_file.display()
    );
    let advised = site.run(&format!("status {access}")).await.commands();
    site.paste(&format!("echo y | {}", advised[0])).await.assert_succeeded();
    assert_eq!(site.counters(), [7; 3]);
}

fn codes<'a>(status: &'a Value, result: &str) -> Vec<&'a str> {
    let checks = status["checks"].as_array().unwrap().iter().filter(|check| check["result"] == result);
    checks.map(|check| check["code"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn status_names_its_checks_in_text_and_in_json() {
    let mut site = with_b_out_of_sync(&[]).await;

    let text = site.run("status").await;
    assert_eq!(text.code, 1);
    assert!(text.stdout.ends_with("or add one. [enough_nodes]"), "{}", text.stdout);
    assert!(text.stdout.contains("[log_shared]") && !text.stdout.contains("POST"), "{}", text.stdout);

    let status = site.status_json().await;
    assert_eq!(codes(&status, "failed"), ["enough_nodes", "log_shared"]);
    assert_eq!(codes(&status, "warning"), ["nodes_in_service"]);
    assert_eq!(codes(&status, "unknown"), ["spare_proxy", "redis_redundant"]);

    let advice = &status["parts"][1]["advice"][1];
    let [_, b, c] = site.copies.each_ref().map(|copy| copy.addr.to_string());
    assert_eq!(advice["repair"], json!({ "action": "replace", "nodes": [b], "with": c }));
    assert_eq!(advice["command"], site.line("node replace B --with C"));

    site.proxy.process.stop().await;
    site.run("status --json").await.assert_failed(3, "[proxy_responds]");
    assert_eq!(codes(&site.status_json().await, "failed"), ["proxy_responds"]);
    site.run("node in-sync B").await.assert_failed(3, "does not respond");
}

#[tokio::test]
async fn every_check_has_an_entry_in_troubleshooting() {
    let page =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/troubleshooting/spawn-proxy.md"))
            .unwrap();
    let site = Site::without_clone_command(Flags::new(), three(false)).await;

    let status = site.status_json().await;
    let checks = status["checks"].as_array().unwrap();
    assert!(checks.len() > 10, "{status}");

    for check in checks {
        let heading = format!("\n### `{}`\n", check["code"].as_str().unwrap());
        assert!(page.contains(&heading), "docs/troubleshooting/spawn-proxy.md lacks {heading}");
    }
}
