//! Certificate reloads: new handshakes use the new certificate, and no connection is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use testkit::http::ask;
use testkit::{Pki, RecorderNode, TempDir, eventually};

use super::{foreign, text};
use crate::harness::{Flags, Proxy, ProxyProcess, SOON};

/// Reads a metric from an API that uses TLS.
async fn metric(proxy: &Proxy, pki: &Pki, name: &str) -> String {
    let (metrics, _) = pki.ask(proxy.api, ask("GET", "/metrics"), false).await.unwrap();
    let text = metrics.text();
    let line = text.lines().find(|line| line.split(' ').next() == Some(name)).unwrap();
    line.rsplit(' ').next().unwrap().to_owned()
}

async fn hup(proxy: &ProxyProcess, pki: &Pki, counted: &str) {
    let before = metric(proxy, pki, counted).await;
    proxy.process.hup();
    eventually(format!("{counted} to grow"), SOON, async || {
        (metric(proxy, pki, counted).await != before).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_load_new_connections_show_the_new_certificate_and_old_ones_live_on() {
    let nodes = RecorderNode::start_many(2);
    let dir = TempDir::new();
    let pki = Arc::new(Pki::new(&dir));
    let proxy = Flags::new().nodes(&nodes).tls(&pki).spawn_in(dir).await;
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let load: Vec<_> = (0..4)
        .map(|writer| {
            let (pki, stop, done, addr) = (pki.clone(), stop.clone(), done.clone(), proxy.addr);
            tokio::spawn(async move {
                let mut kept = pki.open(addr, writer % 2 == 0, None).await.unwrap();
                while !stop.load(Relaxed) {
                    let write = ask("PUT", &format!("/kv/{writer}")).body("v");
                    assert_eq!(kept.ask(write).await.expect("a connection that lives on").status, 200);
                    let (fresh, _) = pki.ask(addr, ask("GET", "/x"), false).await.expect("a new one");
                    assert_eq!(fresh.status, 200);
                    done.fetch_add(1, Relaxed);
                }
            })
        })
        .collect();
    for reload in 0..5 {
        let more = done.load(Relaxed) + 4;
        eventually("the load to go on", SOON, async || (done.load(Relaxed) >= more).then_some(())).await;
        let shown = pki.open(proxy.addr, true, None).await.unwrap().shown.clone();
        pki.renew();
        hup(&proxy, &pki, "config_reloads_total").await;
        for addr in [proxy.addr, proxy.api] {
            let now = pki.open(addr, true, None).await.unwrap().shown.clone();
            assert_ne!(now, shown, "reload {reload} of {addr}");
        }
    }
    stop.store(true, Relaxed);
    for writer in load {
        writer.await.unwrap();
    }
}

#[tokio::test]
async fn bad_files_are_reported_and_leave_the_old_ones_in_force() {
    let node = RecorderNode::start("n");
    let dir = TempDir::new();
    let (pki, (own, _dir)) = (Pki::new(&dir), foreign());
    let api = ["--api-tls-cert", text(&own.certificate), "--api-tls-key", text(&own.key)];
    let mut proxy = Flags::new().node(node.addr()).tls(&pki).and(&api).spawn_in(dir).await;
    let mut kept = pki.open(proxy.addr, false, None).await.unwrap();
    assert_eq!(kept.ask(ask("GET", "/x")).await.unwrap().status, 200);
    let shown = kept.shown.clone();
    // A valid certificate for the API and an invalid key for the proxy: neither is applied.
    let of_api = own.open(proxy.api, false, None).await.unwrap().shown.clone();
    own.renew();
    std::fs::write(&pki.key, "no key").unwrap();
    hup(&proxy, &own, "config_reload_failures_total").await;
    assert_eq!(pki.open(proxy.addr, false, None).await.unwrap().shown, shown);
    assert_eq!(own.open(proxy.api, false, None).await.unwrap().shown, of_api);
    assert_eq!(kept.ask(ask("GET", "/x")).await.unwrap().status, 200);
    let ready = eventually("the readiness to tell", SOON, async || {
        let (ready, _) = own.ask(proxy.api, ask("GET", "/readyz"), false).await.unwrap();
        Some(ready).filter(|ready| ready.text().contains("reload failed"))
    })
    .await;
    assert!(ready.status == 200 && ready.text().contains("key.pem"), "{}", ready.text());
    let line = proxy.process.logs("reload failed").await;
    assert!(line.contains("key.pem"), "{line}");
    // The next reload with valid files applies both.
    pki.renew();
    hup(&proxy, &own, "config_reloads_total").await;
    assert_ne!(pki.open(proxy.addr, false, None).await.unwrap().shown, shown);
    assert_ne!(own.open(proxy.api, false, None).await.unwrap().shown, of_api);
}

#[tokio::test]
async fn tls_begins_and_ends_with_a_restart() {
    let node = RecorderNode::start("n");
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let path = dir.write("spawn.toml", "");
    let flags = Flags::new().node(node.addr()).and(&["--config", text(&path)]);
    let mut proxy = flags.spawn_in(dir).await;
    std::fs::write(&path, format!("tls.cert = {:?}\ntls.key = {:?}\n", pki.certificate, pki.key)).unwrap();
    proxy.process.hup();
    let line = proxy.process.logs("reload failed").await;
    assert!(line.contains("restart"), "{line}");
    assert_eq!(proxy.get("/x").await.status, 200);
    proxy.restart().await;
    assert_eq!(pki.ask(proxy.addr, ask("GET", "/x"), false).await.unwrap().0.status, 200);
}
