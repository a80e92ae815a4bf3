//! Names, missing nodes, the progress of a refill, and the buttons for the repairs that the status advises.

use testkit::eventually;

use super::Panel;
use crate::copies::names::{named, reload, start};
use crate::copies::three;
use crate::harness::{Flags, SOON};

const NAMES: [&str; 3] = ["web-a", "web-b", "web-c"];

impl Panel {
    async fn press_repair(&self, action: &str) {
        let button = format!("#part-rows button[data-repair='{action}']");
        self.browser.sees(&button, "").await;
        self.browser.click(&button).await;
    }

    async fn confirm(&self, question: &str) {
        self.browser.sees("#ask[open] #ask-title", question).await;
        self.browser.click("#ask-yes").await;
    }

    async fn is_green(&self) {
        self.browser.sees("#advice.good:not(.bad)", "All nodes serve clients").await;
    }
}

#[tokio::test]
async fn a_group_behind_one_proxy_is_green_except_while_a_node_is_missing() {
    let copies = three(true);
    let list = named(NAMES, &copies);
    let proxy = start(Flags::new(), &list).await;
    let panel = Panel::of(&proxy).await;
    panel.browser.sees("#node-rows .name", "web-a").await;
    panel.browser.sees("#node-rows [data-ref=address]", &copies[0].addr.to_string()).await;
    panel.view("status").await;
    panel.is_green().await;

    reload(&proxy, &list[..2]).await;
    panel.browser.sees("#advice.bad", "2 node(s) serve clients").await;
    panel.view("nodes").await;
    panel.browser.sees("#node-rows .badge[data-mood=bad]", "missing").await;
    panel.browser.sees("[data-tile=out]", "problem: web-c").await;

    panel.view("status").await;
    panel.press_repair("forget").await;
    panel.confirm("web-c: Forget?").await;
    panel.is_green().await;
    assert_eq!(proxy.results("/nodes").await.len(), 2);
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn a_new_node_is_filled_with_the_buttons() {
    let copies = three(true);
    let list = named(NAMES, &copies);
    let proxy = start(Flags::new(), &list[..2]).await;
    proxy.create("1").await;
    reload(&proxy, &list).await;
    let panel = Panel::of(&proxy).await;
    panel.view("status").await;

    panel.press_repair("replace").await;
    panel.confirm("web-c: Overwrite with web-").await;
    panel.press_repair("finish-clone").await;
    let nodes = proxy.results("/nodes").await;
    let source = copies.iter().find(|copy| nodes[2]["clone"]["from"] == copy.addr.to_string()).unwrap();
    copies[2].set_data(source.data());
    panel.confirm("web-c: Finish the clone?").await;

    panel.is_green().await;
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn missed_writes_are_resent_with_a_button() {
    let copies = three(false);
    let proxy = start(Flags::new(), &named(NAMES, &copies)).await;
    proxy.post("/counter", "").await;
    proxy.caught_up().await;
    assert_eq!(proxy.change(copies[2].addr, r#"{"active":false}"#).await, 202);
    proxy.post("/counter", "").await;
    let panel = Panel::of(&proxy).await;
    panel.view("status").await;

    panel.press_repair("resend").await;
    panel.is_green().await;
    proxy.caught_up().await;
    assert_eq!(copies[2].data().counter, 2);
}

#[tokio::test]
async fn a_repair_that_is_no_longer_advised_when_it_is_confirmed_is_not_made() {
    let copies = three(true);
    let list = named(NAMES, &copies);
    let proxy = start(Flags::new(), &list).await;
    reload(&proxy, &list[..2]).await;
    let panel = Panel::of(&proxy).await;
    panel.view("status").await;

    panel.press_repair("forget").await;
    reload(&proxy, &list).await;
    panel.confirm("web-c: Forget?").await;

    panel.browser.sees("#toasts .bad", "Nothing was changed").await;
}

/// The page gets the event from the test, since a real refill is over too soon.
#[tokio::test]
async fn a_refill_has_a_bar() {
    let copies = three(true);
    let proxy = start(Flags::new(), &named(NAMES, &copies)).await;
    let panel = Panel::of(&proxy).await;

    let mut record = proxy.results("/nodes").await.remove(2);
    record["clone"] = serde_json::json!({
        "state": "copying", "from": copies[0].addr.to_string(), "seconds": 3, "percent": 40,
        "message": "4 of 10 MiB are copied",
    });
    let script = format!(
        "import('/panel/state.js').then(state => state.putNode({record})); \
         return document.querySelector('#node-rows progress:not([hidden])')?.value"
    );
    eventually("the bar", SOON, async || (panel.browser.run(&script).await == 40).then_some(())).await;

    panel.browser.sees("#node-rows", "copying from web-a").await;
}
