//! Stores that require TLS client certificates, reached through `dial` as users do.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use reception::{Name, Options, Scope, Service};
use testkit::http::ask;
use testkit::{ConsulServer, Pki, Program, TempDir, eventually, free_port};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(20);

/// Registers, lists, watches and elects with a client certificate. Without one, or without the CA, every
/// request fails.
async fn everything_goes_through_tls(address: &str, pki: &Pki) {
    let [ca, certificate, key] =
        [&pki.authority, &pki.certificate, &pki.key].map(|path| path.to_str().unwrap().to_owned());
    let web = Service::new("web", "10.0.0.7", 80).unwrap().with_id("a").unwrap();
    let url = format!("{address}?tls=1&ca={ca}&cert={certificate}&key={key}");
    let client = reception::dial(&url, Options { fresh: true, ..Options::default() }).unwrap();
    let mut watcher = client.watcher(&web.name);
    let registration = client.register(web.clone());
    timeout(LIMIT, registration.registered()).await.expect("it is registered");
    let listed = async { while watcher.next().await.unwrap().services() != [&web] {} };
    timeout(LIMIT, listed).await.expect("it is listed");
    let list = client.list_services(&web.name, Scope::Passing).await.unwrap();
    assert_eq!(list.instances[0].service, web);
    let elector = client.elector(Service::new("job", "", 0).unwrap());
    let term = timeout(LIMIT, elector.elect()).await.expect("it leads").unwrap();
    let leader = client.leader(&Name::new("job").unwrap()).await.unwrap().unwrap();
    assert_eq!((leader.token, &leader.service.id), (term.token, &elector.service().id));
    elector.cancel().await;
    registration.leave().await;
    let nobody = format!("{address}?tls=1&ca={ca}");
    let other_dir = TempDir::new();
    let other = Pki::new(&other_dir).authority;
    let distrustful = format!("{address}?tls=1&ca={}&cert={certificate}&key={key}", other.display());
    for url in [nobody, distrustful, address.to_owned()] {
        let answer = match reception::dial(&url, Options::default()) {
            Ok(client) => client.list_services(&web.name, Scope::Passing).await,
            Err(error) => Err(error),
        };
        assert!(answer.is_err(), "{url}: {answer:?}");
    }
}

#[tokio::test]
async fn consul() {
    let dir = TempDir::new();
    let (pki, port) = (Pki::new(&dir), free_port());
    let [authority, certificate, key] =
        [&pki.authority, &pki.certificate, &pki.key].map(|path| path.display());
    let _server = ConsulServer::with(&format!(
        "ports {{ https = {port} }} verify_incoming_https = true ca_file = \"{authority}\" \
         cert_file = \"{certificate}\" key_file = \"{key}\""
    ))
    .await;
    everything_goes_through_tls(&format!("consul://127.0.0.1:{port}"), &pki).await;
}

#[tokio::test]
async fn etcd() {
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let (client, peer) = (format!("https://{addr}"), format!("http://127.0.0.1:{}", free_port()));
    let _server = Program::new("etcd")
        .args(["--name", "one", "--initial-cluster", &format!("one={peer}"), "--data-dir"])
        .arg(dir.join("data"))
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer, "--client-cert-auth"])
        .arg("--trusted-ca-file")
        .arg(&pki.authority)
        .arg("--cert-file")
        .arg(&pki.certificate)
        .arg("--key-file")
        .arg(&pki.key)
        .start();
    eventually("etcd to have a leader", LIMIT, async || {
        let (answer, _) = pki.ask(addr, ask("GET", "/health"), true).await.ok()?;
        answer.text().contains("true").then_some(())
    })
    .await;
    everything_goes_through_tls(&format!("etcd://{addr}/p"), &pki).await;
}
