//! The admin panel in a real browser: operator actions and what the page shows.

mod access;
mod dead_letters;
mod nodes;
mod page;
mod problems;
mod repairs;

use std::net::SocketAddr;

use testkit::Browser;
use testkit::eventually;

use crate::harness::{Proxy, SOON};

/// The panel of a proxy, open in a browser.
struct Panel {
    browser: Browser,
    url: String,
}

impl Panel {
    async fn of(proxy: &Proxy) -> Self {
        Self::at(proxy.api).await
    }

    /// Opens the panel of the API at this address and waits until it is live.
    async fn at(address: SocketAddr) -> Self {
        let panel = Self::opened(format!("http://{address}/")).await;
        panel.is_live().await;
        panel
    }

    /// Opens the panel at a URL without waiting for data.
    async fn opened(url: String) -> Self {
        let panel = Self { browser: Browser::start().await, url };
        panel.browser.open(&panel.url).await;
        panel
    }

    async fn is_live(&self) {
        eventually("the panel to be live", SOON, async || {
            (self.browser.text("#link").await? == "live").then_some(())
        })
        .await;
    }

    /// Goes to another view.
    async fn view(&self, name: &str) {
        self.browser.click(&format!("nav a[data-view='{name}']")).await;
    }

    /// Waits until the element with `data-ref` `part` in a node's row shows `expected`.
    async fn node_shows(&self, node: SocketAddr, part: &str, expected: &str) {
        let what = format!("{node}'s {part} to be {expected:?}");
        eventually(what, SOON, async || (self.node_part(node, part).await? == expected).then_some(())).await;
    }

    async fn node_part(&self, node: SocketAddr, part: &str) -> Option<String> {
        let script = format!(
            "const row = [...document.querySelectorAll('#node-rows tr')].find(row => row.querySelector('.name').textContent === '{node}'); \
             return row?.querySelector('[data-ref={part}]').textContent"
        );
        self.browser.run(&script).await.as_str().map(str::to_owned)
    }

    async fn open_node(&self, node: SocketAddr) {
        eventually(format!("{node} to open"), SOON, async || {
            let script = format!(
                "const name = [...document.querySelectorAll('#node-rows .name')].find(name => name.textContent === '{node}'); \
                 name?.click(); return document.querySelector('#node').open"
            );
            (self.browser.run(&script).await == true).then_some(())
        })
        .await;
        self.browser.sees("#node-title", &node.to_string()).await;
    }

    /// Asserts that the console shows nothing but responses with these statuses, and that every request went
    /// to the proxy.
    async fn assert_clean(&self, statuses: &[u16]) {
        let expected = |line: &&String| {
            statuses.iter().any(|status| line.contains(&format!("responded with a status of {status}")))
        };
        let lines = self.browser.console().await;
        let bad: Vec<&String> = lines.iter().filter(|line| !expected(line)).collect();
        assert!(bad.is_empty(), "the console says {bad:#?}");
        let requests = self.browser.requests().await;
        assert!(requests.iter().any(|url| url.ends_with("/events")), "{requests:?}");
        let foreign: Vec<&String> = requests.iter().filter(|url| !url.starts_with(&self.url)).collect();
        assert!(foreign.is_empty(), "requests to others: {foreign:?}");
    }
}

/// The selector of a node's maintenance switch in the list.
fn maintenance_of(node: SocketAddr) -> String {
    format!("button[aria-label='Maintenance of {node}']")
}
