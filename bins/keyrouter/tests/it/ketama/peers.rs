//! Compares keyrouter with a real twemproxy and a real libmemcached. They send their keys to servers of the
//! test, which respond with their own address.

use std::net::SocketAddr;

use common::ring::Algorithm;
use serde_json::json;
use testkit::{Program, Raw, TempDir, eventually, free_port, needs};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::harness::{Router, SOON};

/// Reads the servers and then the keys from its arguments, and prints the value of each key.
const LIBMEMCACHED_CLIENT: &str = "
import sys, pylibmc
client = pylibmc.Client(sys.argv[1].split(), behaviors={'ketama_weighted': True})
for key in sys.argv[2:]:
    print(client.get(key).decode())
";

struct Server {
    address: SocketAddr,
    weight: u32,
    name: Option<String>,
}

impl Server {
    /// As in twemproxy's `servers`.
    fn line(&self) -> String {
        let name = self.name.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
        format!("{}:{}{name}", self.address, self.weight)
    }

    /// As in keyrouter's `Nodes`.
    fn node(&self) -> String {
        let name = self.name.as_ref().map(|name| format!(", Name = '{name}'")).unwrap_or_default();
        format!("{{ Address = '{}', Weight = {}{name} }}", self.address, self.weight)
    }
}

/// The first of them listens on memcached's usual port, at a loopback address that no other test has.
async fn start_servers(weights: &[u32]) -> Vec<Server> {
    let [high, low] = free_port().to_be_bytes();
    let mut servers = Vec::new();
    for &weight in weights {
        let port = if servers.is_empty() { 11211 } else { 0 };
        let listener = TcpListener::bind(SocketAddr::from(([127, high, low, 1], port))).await.unwrap();
        let address = listener.local_addr().unwrap();

        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(respond_with_address(client, address));
            }
        });
        servers.push(Server { address, weight, name: None });
    }
    servers
}

async fn respond_with_address(mut client: TcpStream, address: SocketAddr) {
    let (requests, mut responses) = client.split();
    let mut requests = BufReader::new(requests).lines();
    let value = address.to_string();

    while let Ok(Some(request)) = requests.next_line().await {
        let Some(key) = request.strip_prefix("get ") else { return };
        let response = format!("VALUE {} 0 {}\r\n{value}\r\nEND\r\n", key.trim_end_matches(' '), value.len());
        responses.write_all(response.as_bytes()).await.unwrap();
    }
}

/// Keys of every length up to some words, with and without tags, and beyond ASCII.
fn keys(count: usize) -> Vec<String> {
    let key = |number: usize| match number % 5 {
        0 => format!("{number}"),
        1 => format!("{}-{number}", "x".repeat(number % 23)),
        2 => format!("gr\u{f6}\u{df}e-{number}-\u{20ac}"),
        3 => format!("cart:{{user-{number}}}:{{items}}"),
        _ => format!("{{}}{number}{{"),
    };
    (0..count).map(key).collect()
}

async fn owners_by_keyrouter(servers: &[Server], settings: &str, keys: &[String]) -> Vec<String> {
    let nodes: Vec<String> = servers.iter().map(Server::node).collect();
    let file = format!("[[Services]]\nName = 'cache'\n{settings}\nNodes = [{}]\n", nodes.join(", "));
    let router = Router::start(&file, &[]).await;

    let owners = router.post_json("/batch/cache", json!({ "keys": keys, "max": 1 }).to_string()).await.json();
    keys.iter().map(|key| owners[key][0].as_str().unwrap().to_owned()).collect()
}

async fn owners_by_twemproxy(servers: &[Server], settings: &str, keys: &[String]) -> Vec<String> {
    needs::extra("twemproxy");
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let lines: String = servers.iter().map(|server| format!("   - {}\n", server.line())).collect();
    let dir = TempDir::new();
    let file =
        dir.write("pools.yml", format!("cache:\n  listen: {address}\n  {settings}\n  servers:\n{lines}"));

    let statistics = ["--stats-addr", "127.0.0.1", "--stats-port", &free_port().to_string()];
    let _proxy = Program::new("/usr/sbin/nutcracker").arg("--conf-file").arg(file).args(statistics).start();
    let mut client =
        eventually("twemproxy to listen", SOON, async || Raw::try_connect(address).await.ok()).await;

    let mut owners = Vec::new();
    for key in keys {
        client.send(format!("get {key}\r\n")).await;
        let response = String::from_utf8(client.read_until(b"END\r\n").await.unwrap()).unwrap();
        owners.push(response.lines().nth(1).unwrap().to_owned());
    }
    owners
}

fn assert_same_owners(ours: &[String], theirs: &[String], keys: &[String], setup: &str) {
    assert_eq!(theirs.len(), keys.len(), "{setup}");
    let moved: Vec<_> = (0..keys.len()).filter(|&at| ours[at] != theirs[at]).map(|at| &keys[at]).collect();
    assert!(moved.is_empty(), "{setup}: {} keys move, such as {}", moved.len(), moved[0]);
}

#[tokio::test]
async fn twemproxy_agrees_with_weights_and_names_under_every_hash() {
    let mut servers = start_servers(&[1, 2, 3, 7, 1, 50]).await;
    servers[2].name = Some("third".to_owned());
    servers[3].name = Some("fourth:11211".to_owned());
    let keys = keys(1000);

    for algorithm in Algorithm::NAMES.into_iter().filter(|name| name.starts_with("ketama")) {
        let hash = algorithm.strip_prefix("ketama-").unwrap_or("md5");
        let theirs = owners_by_twemproxy(&servers, &format!("hash: {hash}"), &keys).await;
        let ours = owners_by_keyrouter(&servers, &format!("Algorithm = '{algorithm}'"), &keys).await;
        assert_same_owners(&ours, &theirs, &keys, algorithm);
    }
}

#[tokio::test]
async fn twemproxy_agrees_with_its_default_hash_and_a_hash_tag() {
    let servers = start_servers(&[1, 1, 2]).await;
    let keys = keys(1000);

    let theirs = owners_by_twemproxy(&servers, "hash_tag: \"{}\"", &keys).await;
    let ours = owners_by_keyrouter(&servers, "Algorithm = 'ketama-fnv1a_64'\nHashTag = '{}'", &keys).await;
    assert_same_owners(&ours, &theirs, &keys, "hash tag");
}

/// 25 equal nodes get fewer points than exact arithmetic gives, and the light node of the last set gets none.
#[tokio::test]
async fn twemproxy_and_libmemcached_agree_where_rounding_matters() {
    needs::extra("pylibmc");
    let keys = keys(2000);

    for weights in [&[1; 25][..], &[3, 1, 4, 1, 5, 9, 2], &[1, 600, 400]] {
        let servers = start_servers(weights).await;
        let ours = owners_by_keyrouter(&servers, "Algorithm = 'ketama'", &keys).await;

        let theirs = owners_by_twemproxy(&servers, "hash: md5", &keys).await;
        assert_same_owners(&ours, &theirs, &keys, &format!("twemproxy with {weights:?}"));

        let lines: Vec<String> = servers.iter().map(Server::line).collect();
        let client = Program::new("/usr/bin/python3").args(["-c", LIBMEMCACHED_CLIENT, &lines.join(" ")]);
        let mut client = client.args(&keys).start();
        assert!(client.ended(SOON).await.success(), "{:#?}", client.log());
        assert_same_owners(&ours, &client.stdout(), &keys, &format!("libmemcached with {weights:?}"));
    }
}
