//! What the panel shows while its connection is broken or silent, and after it reconnects.

use testkit::http::ask;
use testkit::{FaultLink, RecorderNode, eventually};

use super::Panel;
use crate::harness::{Flags, SOON};

#[tokio::test]
async fn stale_page_says_so_and_catches_up_after_reconnect() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).start().await;
    let link = FaultLink::to(proxy.api);
    let panel = Panel::at(link.addr()).await;
    panel.node_shows(nodes[2].addr(), "badge", "up").await;
    link.cut();
    let notice = panel.browser.sees("#notices", "Connection lost. Showing data from").await;
    assert!(notice.split(':').count() >= 3, "it says of when: {notice}");
    assert_eq!(panel.browser.text("#link").await.as_deref(), Some("connection lost"));
    assert_eq!(panel.browser.run("return document.body.classList.contains('stale')").await, true);
    // Make changes while the panel is disconnected.
    let route = format!("/nodes/{}/{}", nodes[2].addr().ip(), nodes[2].addr().port());
    let gone = ask("DELETE", &route).of(proxy.api).await;
    assert_eq!(gone.status, 200);
    assert_eq!(proxy.change(nodes[1].addr(), r#"{"maintenance":true}"#).await, 202);
    assert_eq!(proxy.put("/k", "x").await.status, 200);
    link.heal();
    panel.is_live().await;
    panel.node_shows(nodes[1].addr(), "badge", "maintenance").await;
    panel.node_shows(nodes[1].addr(), "pending", "1").await;
    eventually("the removed node to go", SOON, async || {
        panel.node_part(nodes[2].addr(), "badge").await.is_none().then_some(())
    })
    .await;
    panel.browser.sees_no("#notices p").await;
    // A silent connection is detected too, even if it stays open.
    link.blackhole();
    panel.browser.sees("#notices", "Connection lost").await;
    link.heal();
    panel.is_live().await;
}

#[tokio::test]
async fn the_status_says_why_no_machine_can_be_lost() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).start().await;
    let panel = Panel::at(proxy.api).await;
    panel.browser.run("location.hash = 'status'").await;
    panel.browser.sees("#advice", "the only copy of the log").await;
    assert_eq!(proxy.change(nodes[1].addr(), r#"{"maintenance":true}"#).await, 202);
    panel.browser.sees("#part-rows", "maintenance").await;
    panel.browser.sees("#advice", "1 node(s) serve clients").await;
}
