//! Peers that are down in other ways than by refusing connections.

use tokio::net::TcpListener;

use crate::harness::*;

fn warnings(node: &Node) -> Vec<String> {
    node.process.log().into_iter().filter(|line| line.contains("WARN")).collect()
}

async fn listen_as(plan: &Plan, at: usize) -> TcpListener {
    TcpListener::bind(plan.address(at).trim_start_matches("tcp://")).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn port_mapping_that_accepts_and_closes_causes_no_back_off_and_no_warning() {
    let plan = Plan::of(2).flags(&["--expect", "2"]);
    // The peer has the first of two secrets, so the attempts must start over.
    plan.secret(1, &format!("{SECRET}\n{OTHER}"));
    let mapping = listen_as(&plan, 2).await;
    let n1 = Node::start(&plan.program(1), 1).await;
    let closing = async {
        // With a back-off from 100 ms, these would take many minutes.
        for _ in 0..90 {
            drop(mapping.accept().await);
        }
    };
    tokio::time::timeout(testkit::scaled(SOON), closing).await.expect("attempts at the usual interval");
    let says_why = async || {
        n1.state().await["nodes"]["n2"]["error"].as_str().unwrap().contains("port mapping").then_some(())
    };
    tokio::select! {
        () = testkit::eventually("the cause in the status", SOON, says_why) => {}
        () = async { loop { drop(mapping.accept().await) } } => {}
    }
    assert!(warnings(&n1).iter().all(|line| line.contains("no quorum")), "{:#?}", warnings(&n1));
    drop(mapping);
    let nowhere = format!("n1=tcp://127.0.0.1:{}", testkit::free_port());
    let _n2 = Node::start(&plan.lone(2).args(["--peer", &nowhere]), 2).await;
    n1.sees("n2", "Online").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attempts_that_time_out_are_not_logged_as_lost_messages() {
    let plan = Plan::of(2).flags(&["--expect", "2", "--connect-timeout", "100ms"]);
    let silent = listen_as(&plan, 2).await;
    let n1 = Node::start(&plan.program(1), 1).await;
    let mut held = Vec::new();
    while held.len() < 12 {
        held.push(tokio::time::timeout(testkit::scaled(SOON), silent.accept()).await.unwrap());
    }
    assert!(warnings(&n1).iter().all(|line| line.contains("no quorum")), "{:#?}", warnings(&n1));
}
