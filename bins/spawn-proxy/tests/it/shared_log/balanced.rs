//! Three proxies behind HAProxy, with the configuration of `deploy/haproxy`.

use std::time::Duration;

use testkit::http::get;
use testkit::recorder::{inversions_per_path, missing};
use testkit::{Load, Program, Raw, RecorderNode, Store, TempDir, eventually, free_port, seed};

use super::{flags, kill_and_end_lease};
use crate::faults::first_of_each;
use crate::harness::{ProxyProcess, SOON};

const CONFIGURATION: &str =
    include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/haproxy/haproxy.cfg"));

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn clients_of_haproxy_survive_the_death_of_any_proxy() {
    let (seed, server) = (seed(), Store::Redis.share().await);
    let nodes = RecorderNode::start_many(3);
    let (folder, port) = (TempDir::new(), free_port());
    let mut configuration = CONFIGURATION.replace("bind :7117", &format!("bind 127.0.0.1:{port}"));
    let mut proxies: Vec<ProxyProcess> = Vec::new();
    for name in ["spawn-proxy", "spawn-proxy-2", "spawn-proxy-3"] {
        let (own, api) = (free_port().to_string(), free_port().to_string());
        let proxy = flags(&server).and(&["--port", &own, "--api-port", &api]).nodes(&nodes).spawn().await;
        let line = format!("server {name} {name}:7117");
        assert!(configuration.contains(&line), "no {line}");
        configuration = configuration.replace(
            &format!("{line}\n"),
            &format!("server {name} {} port {}\n", proxy.addr, proxy.api.port()),
        );
        proxies.push(proxy);
    }
    let file = folder.write("haproxy.cfg", configuration);
    let _haproxy = Program::new("haproxy").args(["-db", "-f"]).arg(file).start();
    let addr = ([127, 0, 0, 1], port).into();
    eventually("HAProxy to listen", SOON, async || Raw::try_connect(addr).await.ok()).await;
    eventually("HAProxy to find a proxy", SOON, async || (get(addr, "/k").await.status == 200).then_some(()))
        .await;

    let writing = Load::to(addr, seed).writers(8).retry().start();
    for victim in &mut proxies {
        kill_and_end_lease(victim, &server).await;
        // A second try goes to another proxy, even if HAProxy has not yet noticed the dead one.
        for _ in 0..50 {
            if get(addr, "/k").await.status != 200 {
                assert_eq!(get(addr, "/k").await.status, 200, "seed {seed}: the second read");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let before = writing.count();
        eventually("writes to go on", SOON, async || (writing.count() > before + 50).then_some(())).await;
        victim.restart().await;
    }
    let report = writing.stop().await;
    for proxy in &proxies {
        proxy.caught_up().await;
    }
    // Deliveries in flight when a proxy died may have been repeated.
    let records: Vec<_> = nodes.iter().map(|node| first_of_each(node.entries().iter())).collect();
    for record in &records {
        assert_eq!(missing(report.accepted(), record), [] as [String; 0], "seed {seed}");
    }
    assert_eq!(inversions_per_path(&records), [], "seed {seed}");
}
