//! By default, only a request whose method is known to change nothing goes to a single node.

use testkit::RecorderNode;
use testkit::http::ask;

use crate::harness::Flags;

/// The methods that their standards call safe.
const SAFE: [&str; 8] = ["GET", "HEAD", "OPTIONS", "TRACE", "PROPFIND", "REPORT", "SEARCH", "QUERY"];

#[tokio::test]
async fn only_safe_methods_bypass_the_log() {
    let nodes = RecorderNode::start_many(3);
    nodes.iter().for_each(RecorderNode::keep_headers);
    let proxy = Flags::new().nodes(&nodes).start().await;

    for method in SAFE {
        let response = ask(method, "/page").of(proxy.addr).await;
        assert!(response.header("spawn-node").is_some(), "{method}");
        assert_eq!(response.header("spawn-sequence"), None, "{method}");
    }
    for method in ["BAN", "REFRESH", "LINK", "MERGE", "purge"] {
        assert_eq!(ask(method, "/page").of(proxy.addr).await.status, 501, "{method}");
    }

    let purged = ask("PURGE", "/page").of(proxy.addr).await;
    assert_eq!((purged.status, purged.header("spawn-sequence")), (200, Some("1")));
    proxy.caught_up().await;
    for node in &nodes {
        let received = [node.entries(), node.read_entries()].concat();
        assert_eq!(received.iter().filter(|entry| entry.method == "PURGE").count(), 1, "{}", node.name());
    }
}
