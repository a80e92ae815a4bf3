//! The proxy's own requests reveal nothing, and use up nothing that a client could still get.

use testkit::eventually;

use super::start_with_short_timeout;
use crate::copies::service::{Data, Reply, Request, Service};
use crate::copies::three;
use crate::harness::{ProxyProcess, SOON};

const DOWNLOAD: &str = "/items/1";

/// The first GET of an item removes it.
fn one_time_downloads(data: &mut Data, request: &Request) -> Option<Reply> {
    let id = request.path.strip_prefix("/items/").filter(|_| request.method == "GET")?;
    let (body, _) = data.items.remove(id)?;
    Some(Reply::new(200, body))
}

async fn with_a_download() -> ([Service; 3], ProxyProcess) {
    let copies = three(false);
    copies.iter().for_each(|copy| copy.route(one_time_downloads));
    let proxy = start_with_short_timeout(&copies).await;
    assert_eq!(proxy.create("contract").await, DOWNLOAD);
    proxy.all_serve().await;

    (copies, proxy)
}

/// Restarts the last node with this data, and waits until its audit has ended.
async fn restart_last_node(proxy: &ProxyProcess, copies: &[Service; 3], data: Data) {
    proxy.lose(&copies[2..]).await;
    proxy.bring_back(&copies[2], data).await;

    eventually("its probation to end", SOON, async || {
        let was_asked = copies[2].reads_of(DOWNLOAD) > 0;
        (was_asked && proxy.queue(copies[2].addr).await["sync"]["state"] != "probation").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_second_reader_does_not_get_a_one_time_download_from_another_node() {
    let (copies, proxy) = with_a_download().await;
    assert_eq!(proxy.get(DOWNLOAD).await.text(), "contract");
    assert_eq!(proxy.get(DOWNLOAD).await.status, 404);

    // That 404 starts an audit, which must not hand the primary's role to a node that still has the download.
    let was_audited = async || copies[1..].iter().any(|copy| copy.reads_of(DOWNLOAD) >= 2).then_some(());
    eventually("an audit", SOON, was_audited).await;
    for _ in 0..3 {
        assert_eq!(proxy.get(DOWNLOAD).await.status, 404);
    }
    proxy.all_serve().await;
}

#[tokio::test]
async fn a_one_time_download_survives_the_restart_of_a_node() {
    for keeps_data in [true, false] {
        let (copies, proxy) = with_a_download().await;
        let data = if keeps_data { copies[2].data() } else { Data::default() };
        restart_last_node(&proxy, &copies, data).await;

        assert_eq!(proxy.read_when_served(DOWNLOAD).await, "contract", "keeps its data: {keeps_data}");
    }
}

#[tokio::test]
async fn a_one_time_download_survives_a_restart_and_a_later_failover() {
    let (copies, proxy) = with_a_download().await;
    restart_last_node(&proxy, &copies, copies[2].data()).await;
    assert_eq!(proxy.out_of_sync(copies[2].addr).await["reason"], "used-up");

    proxy.lose(&copies[..1]).await;
    assert_eq!(proxy.read_when_served(DOWNLOAD).await, "contract");
}

#[tokio::test]
async fn after_an_empty_restart_no_failover_denies_a_one_time_download() {
    let (copies, proxy) = with_a_download().await;
    restart_last_node(&proxy, &copies, Data::default()).await;
    assert_eq!(proxy.out_of_sync(copies[2].addr).await["reason"], "data");

    // The trial has used it up at the second node, so only the primary is left with it.
    proxy.lose(&copies[..1]).await;
    assert_eq!(proxy.get(DOWNLOAD).await.status, 503);
}

#[tokio::test]
async fn a_one_time_download_survives_a_restart_of_the_proxy() {
    let (_copies, mut proxy) = with_a_download().await;
    assert!(proxy.process.stop().await.success());
    proxy.restart().await;

    assert_eq!(proxy.read_when_served(DOWNLOAD).await, "contract");
}
