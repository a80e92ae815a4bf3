//! Dead letters, divergences, and reads that nodes answer differently.

use testkit::http::ask;
use testkit::{Act, RecorderNode, Rule, eventually};

use super::Panel;
use crate::harness::{Flags, SOON};

#[tokio::test]
async fn a_dead_letter_is_tried_again_by_a_click() {
    let nodes = RecorderNode::start_many(2);
    let flags = ["--max-attempts", "3", "--retry-max", "20ms", "--ordering", "path"];
    let proxy = Flags::new().nodes(&nodes).and(&flags).start().await;
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(500)).writes().path("/poison"));
    let panel = Panel::of(&proxy).await;
    panel.view("dead-letters").await;
    panel.browser.sees("#no-letters", "No dead letters").await;
    assert_eq!(proxy.put("/poison", "x").await.status, 200);
    eventually("it to be given up", SOON, async || {
        // Failures count only while other writes succeed and show that the node is healthy.
        assert_eq!(proxy.put("/fine", "x").await.status, 200);
        (!proxy.results("/dead-letters").await.is_empty()).then_some(())
    })
    .await;
    let letter = proxy.results("/dead-letters").await.remove(0);
    assert!(letter["attempts"].as_u64() >= Some(3), "{letter}");
    let row = panel.browser.sees("#letter-rows", "PUT /poison").await;
    assert!(row.contains("responded with 500") && row.contains(&sick.addr().to_string()), "{row}");
    assert!(row.contains(&letter["attempts"].to_string()), "{row}");
    let lines = "return ['Node', 'Since'].map(label => { const text = document.createRange(); \
                 text.selectNodeContents(document.querySelector(`#letter-rows [data-label=${label}]`)); \
                 return text.getClientRects().length; })";
    assert_eq!(panel.browser.run(lines).await, serde_json::json!([1, 1]), "names and times are not broken");
    panel.browser.sees("nav [data-count=dead-letters]", "1").await;
    assert!(sick.applied() > 0, "the rest flowed");

    sick.heal();
    let retry = format!("button[aria-label='Retry write 1 on {}']", sick.addr());
    panel.browser.click(&retry).await;
    panel.browser.sees("#toasts", "is back in the queue").await;
    let came = |entry: &testkit::Entry| entry.sequence == Some(1) && entry.applied;
    eventually("the write to come", SOON, async || sick.entries().iter().any(came).then_some(())).await;
    panel.browser.sees("#no-letters", "No dead letters").await;
    panel.browser.sees_no("#letter-rows tr").await;
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn an_overtaken_dead_letter_is_sent_only_after_a_second_confirmation_and_deleted_after_one() {
    let nodes = RecorderNode::start_many(2);
    let flags = ["--max-attempts", "1", "--retry-max", "20ms", "--ordering", "path"];
    let proxy = Flags::new().nodes(&nodes).and(&flags).start().await;
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(503)).writes().path("/a/"));
    sick.rule(Rule::new(Act::Status(404)).writes().path("/odd"));
    for target in ["/a/1", "/a/2", "/a/3"] {
        assert_eq!(proxy.put(target, "old").await.status, 200);
    }
    eventually("three to be given up", SOON, async || {
        proxy.put("/fine", "x").await;
        (proxy.results("/dead-letters").await.len() == 3).then_some(())
    })
    .await;
    sick.heal();
    sick.rule(Rule::new(Act::Status(404)).writes().path("/odd"));
    for target in ["/a/1", "/a/2", "/odd"] {
        proxy.put(target, "new").await;
    }
    proxy.caught_up().await;
    let took =
        |sequence| sick.entries().iter().any(|entry| entry.sequence == Some(sequence) && entry.applied);

    // Dead letters from before the page was opened are shown too.
    let panel = Panel::of(&proxy).await;
    panel.view("dead-letters").await;
    let retry = format!("button[aria-label='Retry write 1 on {}']", sick.addr());
    panel.browser.click(&retry).await;
    panel.browser.sees("#ask", "out of order").await;
    panel.browser.press("Escape").await;
    panel.browser.sees_no("#ask").await;
    assert_eq!(proxy.results("/dead-letters").await.len(), 3);
    panel.browser.click(&retry).await;
    panel.browser.sees("#ask", "out of order").await;
    panel.browser.click("#ask-yes").await;
    eventually("the first to come", SOON, async || took(1).then_some(())).await;

    // Retry all: the third is requeued; the second was overtaken and is listed as refused.
    panel.browser.click("#retry-all").await;
    panel.browser.sees("#ask", "1 write put back, 1 refused").await;
    panel.browser.sees("#ask", "#2 of").await;
    panel.browser.click("#ask-no").await;
    eventually("the third to come", SOON, async || took(3).then_some(())).await;
    assert!(!took(2));
    panel.browser.click(&format!("button[aria-label='Delete write 2 of {}']", sick.addr())).await;
    panel.browser.click("#ask-yes").await;
    panel.browser.sees("#no-letters", "No dead letters").await;
    eventually("the letter to go", SOON, async || {
        proxy.results("/dead-letters").await.is_empty().then_some(())
    })
    .await;
    assert!(!took(2));

    panel.view("divergences").await;
    let row = panel.browser.sees("#divergence-rows", "PUT /odd").await;
    assert!(row.contains(&format!("{} 404", sick.addr())), "{row}");
    panel.browser.click("#divergence-rows .name").await;
    panel.browser.sees("#update .fates", "responded with 404").await;
    panel.assert_clean(&[409]).await;
}

#[tokio::test]
async fn dead_letter_of_a_clone_source_is_not_offered_out_of_order() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes[..2]).and(&["--max-attempts", "1"]).start().await;
    let (sick, new) = (nodes[1].addr(), nodes[2].addr());
    nodes[1].fail_with(503);
    assert_eq!(proxy.put("/a", "x").await.status, 200);
    eventually("it to be given up", SOON, async || {
        (proxy.results("/dead-letters").await.len() == 1).then_some(())
    })
    .await;
    let clone = format!("/nodes/{}/{}/clone?from={sick}", new.ip(), new.port());
    assert_eq!(ask("POST", &clone).of(proxy.api).await.status, 202);
    let panel = Panel::of(&proxy).await;
    panel.view("dead-letters").await;
    panel.browser.click(&format!("button[aria-label='Retry write 1 on {sick}']")).await;
    panel.browser.sees("#toasts", "The data of the node is being copied").await;
    panel.browser.click("#retry-all").await;
    panel.browser.sees("#ask", "0 writes put back, 1 refused").await;
    panel.browser.sees_no("#ask-yes").await;
    panel.assert_clean(&[409]).await;
}

#[tokio::test]
async fn a_path_is_compared_on_all_nodes_and_a_difference_is_listed() {
    let nodes: Vec<RecorderNode> = (0..2).map(|_| RecorderNode::start("n")).collect();
    nodes[1].rule(Rule::new(Act::Status(404)).path("/odd"));
    let proxy = Flags::new().nodes(&nodes).start().await;
    let panel = Panel::of(&proxy).await;
    panel.view("divergences").await;
    panel.browser.sees("#no-reads", "No differences").await;
    let compare = |path: &str| {
        format!(
            "document.querySelector('#compare input').value = '{path}'; document.querySelector('#compare button').click()"
        )
    };
    panel.browser.run(&compare("/same")).await;
    panel.browser.sees("#ask", "The responses are equal").await;
    panel.browser.click("#ask-no").await;
    panel.browser.sees_no("#ask").await;
    panel.browser.run(&compare("/odd")).await;
    panel.browser.sees("#ask", "The responses differ").await;
    panel.browser.sees("#ask", &format!("{}: 404", nodes[1].addr())).await;
    panel.browser.click("#ask-no").await;
    let row = panel.browser.sees("#read-rows", "GET /odd").await;
    assert!(row.contains(&format!("{} 404", nodes[1].addr())), "{row}");
    panel.assert_clean(&[]).await;
}
