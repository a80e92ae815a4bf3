//! The page itself: keyboard use, phone layout, dark mode, and HTML injection.

use serde_json::json;
use testkit::http::{ask, get};
use testkit::{Act, RecorderNode, Rule, eventually};

use super::{Panel, maintenance_of};
use crate::harness::{Flags, REPORT, SOON};

#[tokio::test]
async fn the_panel_is_at_the_root_of_the_api() {
    let proxy = Flags::new().start().await;
    for accept in ["text/html,*/*;q=0.8", "*/*"] {
        let page = ask("GET", "/").header("Accept", accept).of(proxy.api).await;
        assert_eq!((page.status, page.header("content-type")), (200, Some("text/html; charset=utf-8")));
        let policy = page.header("content-security-policy").unwrap_or_default();
        assert!(
            policy.starts_with("default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'")
        );
    }
    let script = get(proxy.api, "/panel/panel.js").await;
    let etag = script.header("etag").expect("files are compared by it").to_owned();
    assert_eq!(script.header("content-type"), Some("text/javascript; charset=utf-8"));
    let again = ask("GET", "/panel/panel.js").header("If-None-Match", etag).of(proxy.api).await;
    assert_eq!((again.status, again.body.len()), (304, 0));
    assert_eq!(get(proxy.api, "/panel/../panel.js").await.status, 404);
}

#[tokio::test]
async fn the_keyboard_is_enough() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).start().await;
    let panel = Panel::of(&proxy).await;
    let node = nodes[0].addr();
    panel.node_shows(node, "badge", "primary").await;
    let reach = async |selector: &str| {
        for _ in 0..60 {
            panel.browser.press("Tab").await;
            let there = format!("return document.activeElement.matches({})", json!(selector));
            if panel.browser.run(&there).await == true {
                return;
            }
        }
        panic!("{selector} is not reached by Tab");
    };
    reach(&maintenance_of(node)).await;
    let outline = "return getComputedStyle(document.activeElement).outlineStyle";
    assert_ne!(panel.browser.run(outline).await, "none", "the focus can be seen");
    panel.browser.press("Space").await;
    panel.node_shows(node, "badge", "maintenance").await;
    let checked = "return document.activeElement.getAttribute('aria-checked')";
    assert_eq!(
        panel.browser.run(checked).await,
        "true",
        "the focus stays, and the switch says that it is on"
    );
    panel.browser.press("Space").await;
    panel.node_shows(node, "badge", "up").await;
    // A dialog traps the focus and restores it on closing.
    let name = "#node-rows tr:nth-child(2) .name";
    reach(name).await;
    panel.browser.press("Enter").await;
    panel.browser.sees("#node-title", &nodes[1].addr().to_string()).await;
    let inside = "return document.activeElement === document.body || document.querySelector('#node').contains(document.activeElement)";
    for _ in 0..30 {
        panel.browser.press("Tab").await;
        assert_eq!(panel.browser.run(inside).await, true, "the page under a dialog cannot be reached");
    }
    panel.browser.press("Escape").await;
    panel.browser.sees_no("#node").await;
    let back = format!("return document.activeElement.matches({})", json!(name));
    assert_eq!(panel.browser.run(&back).await, true, "the focus is where it was");
    // Every visible control has an accessible name.
    let nameless = "return [...document.querySelectorAll('button, input, select, [role=switch]')].filter(it => \
                    it.checkVisibility() && !(it.ariaLabel || it.textContent.trim() || it.labels?.length || it.ariaLabelledByElements?.length)).length";
    assert_eq!(panel.browser.run(nameless).await, 0);
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn a_phone_shows_it_without_scrolling_sideways_and_the_dark_is_dark() {
    let nodes = RecorderNode::start_many(2);
    nodes[1].rule(Rule::new(Act::Status(400)).writes().path("/odd"));
    let long =
        format!("--node={}.example:8080", "a-rather-long-name-of-a-node-".repeat(2).trim_end_matches('-'));
    let dir = testkit::TempDir::new();
    let proxy =
        Flags::new().nodes(&nodes).and(&[&long, "--max-attempts=1"]).settings(&dir, REPORT).start().await;
    proxy.put(&format!("/odd/{}", "x".repeat(300)), "x").await;
    let panel = Panel::of(&proxy).await;
    let background = "return getComputedStyle(document.body).backgroundColor";
    let mut colours = Vec::new();
    for scheme in ["light", "dark"] {
        panel.browser.look(360, 740, scheme).await;
        panel.node_shows(nodes[0].addr(), "badge", "primary").await;
        for view in ["nodes", "dead-letters", "divergences", "updates"] {
            panel.view(view).await;
            panel.browser.sees(&format!("#view-{view}"), "").await;
            let width = "return [document.documentElement.scrollWidth, innerWidth]";
            assert_eq!(panel.browser.run(width).await, json!([360, 360]), "{view}, {scheme}");
        }
        panel.view("nodes").await;
        panel.open_node(nodes[0].addr()).await;
        let dialog = "const it = document.querySelector('#node'); return it.scrollWidth <= it.clientWidth && it.getBoundingClientRect().right <= 360";
        assert_eq!(panel.browser.run(dialog).await, true, "the dialog, {scheme}");
        panel.browser.press("Escape").await;
        panel.browser.sees_no("#node").await;
        colours.push(panel.browser.run(background).await);
    }
    assert_ne!(colours[0], colours[1]);
    panel.assert_clean(&[]).await;
}

#[tokio::test]
async fn markup_in_data_is_shown_as_text() {
    const HARM: &str = "<img src=x onerror=document.title='harm'>";
    let nodes = RecorderNode::start_many(2);
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(500)).writes().path("/poison"));
    let flags = ["--max-attempts=1", "--retry-max=20ms"];
    let proxy = Flags::new().nodes(&nodes).and(&flags).start().await;
    // Lists show client input: the idempotency key, and the path with whatever markup it can carry.
    let target = "/poison/%3Cimg%20src=x%20onerror=alert(1)%3E?'{javascript:alert(1)}'";
    let put = ask("PUT", target).header("Idempotency-Key", HARM).body("x").of(proxy.addr).await;
    assert_eq!(put.status, 200, "{}", put.text());
    eventually("a dead letter", SOON, async || {
        proxy.put("/fine", "x").await;
        (!proxy.results("/dead-letters").await.is_empty()).then_some(())
    })
    .await;
    let panel = Panel::of(&proxy).await;
    panel.view("dead-letters").await;
    panel.browser.sees("#letter-rows", target).await;
    panel.browser.click("#letter-rows .name").await;
    panel.browser.sees("#update .facts", HARM).await;
    let made = "return document.querySelectorAll('main img, dialog img').length";
    assert_eq!(panel.browser.run(made).await, 0);
    let title = panel.browser.run("return document.title").await;
    assert!(title.as_str().is_some_and(|title| title.contains("spawn-proxy")), "{title}");
    // Trusted Types keep even a bug in our scripts from turning text into markup.
    let tried = "try { document.querySelector('main').innerHTML = '<b>x</b>'; return 'done' } catch (error) { return error.name }";
    assert_eq!(panel.browser.run(tried).await, "TypeError");
    let lines = panel.browser.console().await;
    assert!(lines.iter().all(|line| line.contains("TrustedHTML")), "{lines:?}");
}

#[tokio::test]
async fn why_a_node_is_down_is_shown_as_text() {
    // The health check's error quotes the regexp.
    let harm = "<svg/onload=document.title='harm'>";
    let nodes = RecorderNode::start_many(1);
    let proxy = Flags::new().nodes(&nodes).and(&["--check-regexp", harm]).start().await;
    let panel = Panel::of(&proxy).await;
    panel.node_shows(nodes[0].addr(), "badge", "down").await;
    panel.open_node(nodes[0].addr()).await;
    panel.browser.sees("#node [data-ref=error]", harm).await;
    assert_eq!(
        panel.browser.run("return document.querySelectorAll('#node [data-ref=error] *').length").await,
        0
    );
    panel.browser.press("Escape").await;
    // The proxy's readiness message is shown too.
    panel.browser.sees("#notices", "no node is active, out of maintenance, healthy and in sync").await;
    panel.assert_clean(&[]).await;
}
