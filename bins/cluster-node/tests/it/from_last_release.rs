//! A cluster that runs the program of the last release gets this one, one node at a time.

use serde_json::json;

use crate::harness::*;

async fn assert_each_reaches_each(nodes: &[Node]) {
    for receiver in nodes {
        let mut events = receiver.events(None).await;
        assert_eq!(events.next("quorum").await.data["quorum"], true);

        for sender in nodes.iter().filter(|sender| sender.name != receiver.name) {
            sender.done("POST", &format!("/send/{}", receiver.name), sender.name.clone()).await;
            assert_eq!(events.next("message").await.data["payload"], sender.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_both_releases_exchange_messages_and_keep_their_stored_members() {
    let mut plan = Plan::of(3);
    plan.executable = testkit::last_release("cluster-node");

    // Only the stored members tell each node of the others.
    let mut nodes = Vec::new();
    for at in 1..=3 {
        let node = Node::spawn(&plan.lone(at), at).await;
        for peer in (1..=3).filter(|peer| *peer != at) {
            node.done("PUT", &format!("/nodes/n{peer}"), json!({ "addr": plan.address(peer) }).to_string())
                .await;
        }
        nodes.push(node);
    }

    plan.executable = EXE.into();
    for at in 1..=3 {
        assert!(nodes[at - 1].process.stop().await.success());
        nodes[at - 1] = Node::spawn(&plan.lone(at), at).await;

        joined(&nodes).await;
        assert_each_reaches_each(&nodes).await;
    }
}
