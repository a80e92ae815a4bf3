//! Managing nodes in the panel.

use serde_json::json;
use testkit::http::{ask, get};
use testkit::{Act, RecorderNode, Rule, TempDir, eventually};

use super::{Panel, maintenance_of};
use crate::harness::{Flags, SOON};

#[tokio::test]
async fn a_click_puts_a_node_into_maintenance_and_back() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).start().await;
    let panel = Panel::of(&proxy).await;
    let node = nodes[1].addr();
    panel.node_shows(node, "badge", "up").await;
    panel.browser.click(&maintenance_of(node)).await;
    panel.node_shows(node, "badge", "maintenance").await;
    panel.browser.sees("#toasts", "is in maintenance").await;
    let record = &proxy.results(&format!("/nodes/{}/{}", node.ip(), node.port())).await[0];
    assert_eq!(record["maintenance"], true);
    for number in 0..7 {
        assert_eq!(proxy.put(&format!("/k/{number}"), "x").await.status, 200);
    }
    panel.node_shows(node, "pending", "7").await;
    panel.browser.sees("[data-tile=pending]", "7").await;
    panel.node_shows(nodes[0].addr(), "pending", "0").await;
    assert_eq!(nodes[1].applied(), 0);
    panel.browser.click(&maintenance_of(node)).await;
    panel.node_shows(node, "pending", "0").await;
    panel.node_shows(node, "badge", "up").await;
    assert_eq!(nodes[1].applied(), 7);
    // The chart shows the backlog rise and fall.
    let drawn = "return document.querySelector('.tiles [data-curve=pending] path').getAttribute('d').length";
    eventually("the curve to be drawn", SOON, async || {
        (panel.browser.run(drawn).await.as_u64() > Some(20)).then_some(())
    })
    .await;
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn a_node_is_drained_given_a_priority_and_synced() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&["--max-attempts", "1000"]).start().await;
    let node = nodes[1].addr();
    let waits = Rule::new(Act::RetryAfter(503, 1)).writes().path("/waits");
    nodes[1].rule(waits);
    let panel = Panel::of(&proxy).await;
    panel.open_node(node).await;
    assert_eq!(proxy.put("/waits", "x").await.status, 200);
    panel.browser.click("#node [data-ref=drain]").await;
    panel.browser.sees("#node .said", "is being drained").await;
    panel.browser.sees("#node [data-ref=badge]", "draining").await;
    nodes[1].heal();
    panel.browser.sees("#node [data-ref=badge]", "maintenance").await;
    assert_eq!(nodes[1].applied(), 1, "it had all before it went into maintenance");
    panel.browser.click("#node [data-ref=maintenance]").await;
    panel.browser.sees("#node [data-ref=badge]", "up").await;

    panel.browser.run("document.querySelector('#priority').value = ''").await;
    panel.browser.type_into("#priority", "7").await;
    panel.browser.press("Enter").await;
    panel.browser.sees("#node .said", "Priority set to 7").await;
    let path = format!("/nodes/{}/{}", node.ip(), node.port());
    assert_eq!(proxy.results(&path).await[0]["priority"], 7);

    nodes[1].forget();
    // Unanswered, the write is still pending when the panel gets its response.
    nodes[1].rule(Rule::new(Act::Hang).writes());
    panel.browser.click("#node [data-ref=sync-form] button").await;
    panel.browser.sees("#node .said", "1 write will be sent").await;
    eventually("the write to come again", SOON, async || (nodes[1].applied() == 1).then_some(())).await;
    panel.browser.press("Escape").await;
    panel.browser.sees_no("#node").await;
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn panel_asks_before_syncing_from_a_trimmed_sequence() {
    let nodes = RecorderNode::start_many(1);
    let dir = TempDir::new();
    let file = dir.write("spawn.toml", "timeout = '3s'\n[updates]\nretain = \"0s\"\nretain-bytes = \"0B\"\n");
    let file = file.to_str().unwrap().to_owned();
    let mut proxy = Flags::new().nodes(&nodes).and(&["--config", &file]).spawn_in(dir).await;
    for _ in 0..5 {
        assert_eq!(proxy.put("/k", "x").await.status, 200);
    }
    proxy.caught_up().await;
    assert!(proxy.process.stop().await.success());
    proxy.restart().await;
    // The log keeps the sixth write, because it stays pending.
    proxy.change(nodes[0].addr(), r#"{"maintenance":true}"#).await;
    let queued = ask("PUT", "/k").header("Prefer", "respond-async").body("x");
    assert_eq!(queued.of(proxy.addr).await.status, 202);
    eventually("the log to let go", SOON, async || {
        (get(proxy.api, "/updates/1").await.status == 404).then_some(())
    })
    .await;
    let panel = Panel::of(&proxy).await;
    panel.open_node(nodes[0].addr()).await;
    // An empty field means sequence 1.
    panel.browser.click("#node [data-ref=sync-form] button").await;
    let error = panel.browser.sees("#node [data-ref=sync-error]", "fill it from another node").await;
    assert!(error.contains("The oldest write in the log is 6."), "{error}");
    assert_eq!(panel.browser.run("return document.querySelector('#sync-from').value").await, "");
    panel.browser.type_into("#sync-from", "6").await;
    panel.browser.press("Enter").await;
    panel.browser.sees("#node .said", "will be sent").await;
    panel.browser.sees_no("#node [data-ref=sync-error]").await;
    panel.assert_clean(&[410]).await;
}

#[tokio::test]
async fn a_parked_node_is_not_said_to_have_what_was_dropped() {
    let mut nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&["--max-pending-bytes", "100KiB"]).start().await;
    nodes[1].stop();
    proxy.healthy(nodes[1].addr(), false).await;
    for number in 0..40 {
        assert_eq!(proxy.put(&format!("/k/{number}"), &"x".repeat(4000)).await.status, 200);
    }
    let panel = Panel::of(&proxy).await;
    panel.node_shows(nodes[1].addr(), "badge", "parked").await;
    panel.open_node(nodes[1].addr()).await;
    let cursor = "return document.querySelector('#node [data-ref=cursor]').textContent";
    assert_eq!(panel.browser.run(cursor).await, "");
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn tls_of_a_node_can_be_switched() {
    let proxy = Flags::new().start().await;
    let panel = Panel::of(&proxy).await;
    let node = "127.0.0.1:1".parse().unwrap();
    panel.browser.click("#add-node").await;
    panel.browser.click("#add [name=active]").await;
    panel.browser.click("#add [name=tls]").await;
    panel.browser.type_into("#add [name=address]", "127.0.0.1:1").await;
    panel.browser.press("Enter").await;
    panel.node_shows(node, "badge", "inactive").await;
    assert_eq!(proxy.results("/nodes").await[0]["tls"], true);
    panel.open_node(node).await;
    let switched = async |to: &str| {
        let checked = "return document.querySelector('#node [data-ref=tls]').getAttribute('aria-checked')";
        eventually(format!("the switch to be {to}"), SOON, async || {
            (panel.browser.run(checked).await == to).then_some(())
        })
        .await;
    };
    switched("true").await;
    panel.browser.click("#node [data-ref=tls]").await;
    panel.browser.sees("#node .said", "without TLS").await;
    assert_eq!(proxy.results("/nodes").await[0].get("tls"), None);
    switched("false").await;
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn a_new_node_is_shown_as_out_of_sync_also_after_a_change_of_its_settings() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().node(nodes[0].addr()).start().await;
    let panel = Panel::of(&proxy).await;

    assert_eq!(proxy.change(nodes[1].addr(), r#"{"active":true}"#).await, 201);
    panel.node_shows(nodes[1].addr(), "badge", "out of sync").await;

    // The priority stays the same, so no event would put right what the response has changed.
    panel.open_node(nodes[1].addr()).await;
    panel.browser.run("document.querySelector('#priority').value = ''").await;
    panel.browser.type_into("#priority", "0").await;
    panel.browser.press("Enter").await;
    panel.browser.sees("#node .said", "Priority set to 0").await;
    panel.browser.press("Escape").await;
    panel.browser.sees_no("#node").await;
    assert_eq!(panel.node_part(nodes[1].addr(), "badge").await.unwrap(), "out of sync");
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn node_is_added_and_removed_and_dropping_writes_needs_confirmation() {
    let mut nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().node(nodes[0].addr()).and(&["--trust-new-nodes"]).start().await;
    let panel = Panel::of(&proxy).await;
    let added = nodes[1].addr();
    panel.browser.click("#add-node").await;
    panel.browser.type_into("#add [name=address]", "nowhere").await;
    panel.browser.press("Enter").await;
    panel.browser.sees("#add .error", "HOST:PORT").await;
    panel.browser.run("document.querySelector('#add [name=address]').value = ''").await;
    panel.browser.type_into("#add [name=address]", &added.to_string()).await;
    panel.browser.press("Enter").await;
    // A new node starts in maintenance, so it gets no reads before its data is in place.
    panel.node_shows(added, "badge", "maintenance").await;
    panel.browser.click(&maintenance_of(added)).await;
    panel.node_shows(added, "badge", "up").await;
    assert_eq!(proxy.put("/k", "1").await.status, 200);
    eventually("the new node to have it", SOON, async || (nodes[1].applied() == 1).then_some(())).await;

    nodes[1].stop();
    panel.node_shows(added, "badge", "down").await;
    assert_eq!(proxy.put("/k", "2").await.status, 200);
    panel.node_shows(added, "pending", "1").await;
    // Deactivating or removing the node would drop the write. Both ask first, and cancelling changes nothing.
    panel.open_node(added).await;
    panel.browser.click("#node [data-ref=active]").await;
    panel.browser.sees("#ask", "1 write waits").await;
    panel.browser.press("Escape").await;
    panel.browser.sees_no("#ask").await;
    assert_eq!(proxy.pending(added).await, 1);
    panel.browser.click("#node [data-ref=remove]").await;
    panel.browser.sees("#ask-title", "Remove").await;
    panel.browser.click("#ask-yes").await;
    panel.browser.sees("#ask-yes", "Drop 1 and remove it").await;
    panel.browser.click("#ask-no").await;
    panel.browser.sees_no("#ask").await;
    assert_eq!(proxy.pending(added).await, 1);
    // After two confirmations the node is removed.
    panel.browser.click("#node [data-ref=remove]").await;
    panel.browser.sees("#ask-title", "?").await;
    panel.browser.click("#ask-yes").await;
    panel.browser.sees("#ask-yes", "Drop 1 and remove it").await;
    panel.browser.click("#ask-yes").await;
    panel.browser.sees_no("#node").await;
    eventually("the row to go", SOON, async || panel.node_part(added, "badge").await.is_none().then_some(()))
        .await;
    let left = proxy.results("/nodes").await;
    assert_eq!((left.len(), &left[0]["port"]), (1, &json!(nodes[0].addr().port())));
    panel.assert_clean(&[409]).await;
}

#[tokio::test]
async fn a_node_is_filled_from_another_one() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes[..2]).start().await;
    let (source, new) = (nodes[1].addr(), nodes[2].addr());
    let panel = Panel::of(&proxy).await;
    panel.browser.click("#add-node").await;
    panel.browser.click("#add [name=active]").await;
    panel.browser.type_into("#add [name=address]", &new.to_string()).await;
    panel.browser.press("Enter").await;
    panel.node_shows(new, "badge", "inactive").await;
    let choose = format!("document.querySelector('#clone-from').value = '{source}'");
    let begin = async || {
        panel.browser.run(&choose).await;
        panel.browser.click("#node [data-ref=clone-form] button").await;
        panel.browser.sees("#node .said", "is being filled").await;
        panel.browser.sees("#node [data-ref=clone-how]", &format!("copying from {source}")).await;
    };
    panel.open_node(new).await;
    begin().await;
    panel.node_shows(new, "badge", "being filled").await;
    panel.node_shows(source, "badge", "being copied").await;
    assert_eq!(proxy.put("/k", "x").await.status, 200);
    panel.browser.click("#node [data-ref=clone-stop]").await;
    panel.browser.sees("#node .said", "stays inactive").await;
    panel.node_shows(new, "badge", "clone failed").await;
    panel.node_shows(source, "badge", "up").await;
    let end = async |expected: &str| {
        panel.browser.click("#node [data-ref=clone-done]").await;
        panel.browser.sees("#ask-title", "Has all data been copied").await;
        panel.browser.click("#ask-yes").await;
        panel.browser.sees("#node .said", expected).await;
    };
    begin().await;
    assert_eq!(proxy.put("/k", "y").await.status, 200);
    end("is active and catches up").await;
    panel.node_shows(new, "badge", "up").await;
    proxy.caught_up().await;
    assert_eq!((nodes[1].applied(), nodes[2].applied()), (2, 1));
    // A node that was in maintenance before the clone stays in maintenance.
    assert_eq!(proxy.change(new, r#"{"active":false,"maintenance":true}"#).await, 202);
    begin().await;
    end("when you end its maintenance").await;
    panel.node_shows(new, "badge", "maintenance").await;
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn the_panel_shows_the_primary_and_a_node_that_is_out_of_sync() {
    let nodes = RecorderNode::start_many(3);
    let [first, second, odd] = [0, 1, 2].map(|at| nodes[at].addr());
    nodes[2].rule(testkit::Rule::new(testkit::Act::Status(403)).writes());
    let proxy = Flags::new().nodes(&nodes).and(&["--mode", "primary"]).start().await;
    proxy.put("/k", "x").await;
    let panel = Panel::of(&proxy).await;
    panel.node_shows(first, "badge", "primary").await;
    panel.node_shows(odd, "badge", "out of sync").await;
    panel.open_node(odd).await;
    panel.browser.sees("#node [data-ref=error]", "It responded to write 1 with 403").await;
    panel.browser.click("#node [data-ref=vouch]").await;
    panel.browser.click("#ask-yes").await;
    panel.browser.sees("#node .said", "serves clients again").await;
    panel.browser.press("Escape").await;
    panel.open_node(second).await;
    panel.browser.click("#node [data-ref=primary]").await;
    panel.browser.sees("#node .said", "is the primary").await;
    panel.assert_clean(&[]).await;
}
