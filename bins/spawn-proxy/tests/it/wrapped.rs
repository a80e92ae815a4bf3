//! Copies of an ordinary service under `spawn-proxy beside`.

mod claim;
mod faults;
mod operator;
mod wrapper;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde_json::Value;
use testkit::http::{Response, ask};
use testkit::{Process, Program, TempDir, eventually, free_port};

use crate::harness::{Flags, Proxy, ProxyProcess, SOON};

const SPAWN_PROXY: &str = env!("CARGO_BIN_EXE_spawn-proxy");
const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/shop.py");

/// One copy of the service.
struct Shop {
    addr: SocketAddr,
    service_port: u16,
    data: PathBuf,
    secret: PathBuf,
    process: Option<Process>,
}

impl Shop {
    fn new(dir: &TempDir, name: &str) -> Self {
        let data = dir.join(name);
        fs::create_dir(&data).unwrap();

        let addr = SocketAddr::from(([127, 0, 0, 1], free_port()));
        Self { addr, service_port: free_port(), data, secret: dir.join("secret"), process: None }
    }

    async fn start(&mut self) {
        self.start_with(&[]).await;
    }

    async fn start_with(&mut self, flags: &[&str]) {
        let port = self.service_port.to_string();
        let wrapper = Program::new(SPAWN_PROXY)
            .args(["beside", "--log-format", "json", "--listen", &self.addr.to_string()])
            .args(["--service", &format!("127.0.0.1:{port}")])
            .args([Path::new("--data"), &self.data, Path::new("--secret-file"), &self.secret])
            .args(flags);

        let mut process = wrapper.args(["--", "python3", "-S", SHOP, &port]).arg(&self.data).start();
        process.listening("wrapper").await;
        self.process = Some(process);
    }

    fn start_bare(&mut self) {
        let port = self.addr.port().to_string();
        self.process = Some(Program::new("python3").args(["-S", SHOP, &port]).arg(&self.data).start());
    }

    async fn stop(&mut self) {
        self.process.take().unwrap().stop().await;
    }

    /// Kills the wrapper, which must take its service along (rule 9).
    async fn crash(&mut self) {
        self.process.take().unwrap().kill9();

        let is_closed = async || std::net::TcpStream::connect(("127.0.0.1", self.service_port)).err();
        eventually("the service to end", SOON, is_closed).await;
    }

    fn items(&self) -> Vec<String> {
        items_in(&self.data)
    }

    /// All that its service has got, besides health checks.
    fn requests(&self) -> Vec<String> {
        let all = fs::read_to_string(self.data.with_extension("requests")).unwrap_or_default();
        all.lines().filter(|line| *line != "GET /").map(str::to_owned).collect()
    }

    /// Turns `hold` or `fail` on or off.
    fn set(&self, switch: &str, is_on: bool) {
        let file = self.data.with_extension(switch);
        if is_on { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
    }

    async fn has_items(&self, expected: &[&str]) {
        eventually(format!("{} to have {expected:?}", self.addr), SOON, async || {
            (self.items() == expected).then_some(())
        })
        .await;
    }
}

fn items_in(dir: &Path) -> Vec<String> {
    let all = fs::read_to_string(dir.join("items")).unwrap_or_default();
    all.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

/// Three shops that have not been started, and the flags of their proxy.
fn three(dir: &TempDir) -> ([Shop; 3], Flags) {
    let secret = dir.write("secret", "0123456789abcdef0123456789abcdef\n");
    fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();

    let shops = ["a", "b", "c"].map(|name| Shop::new(dir, name));
    let flags = Flags::new().and(&["--nodes-secret-file", secret.to_str().unwrap()]);
    let flags = shops.iter().fold(flags, |flags, shop| flags.node(shop.addr));
    (shops, flags)
}

/// A proxy with three wrapped shops.
struct Site {
    proxy: ProxyProcess,
    shops: [Shop; 3],
    dir: TempDir,
}

impl Site {
    /// All serve, and have the item `one`. The first is the primary.
    async fn start() -> Self {
        Self::with(&[]).await
    }

    async fn with(more_flags: &[&str]) -> Self {
        let dir = TempDir::new();
        let (mut shops, flags) = three(&dir);
        for shop in &mut shops {
            shop.start().await;
        }

        let site = Self { proxy: flags.and(more_flags).spawn().await, shops, dir };
        site.all_serve().await;
        site.succeeds(&["switchover", &site.address(0)]).await;
        assert_eq!(site.add("one").await.status, 201);
        site.all_have(&["one"]).await;
        site
    }

    fn address(&self, shop: usize) -> String {
        self.shops[shop].addr.to_string()
    }

    async fn add(&self, item: &str) -> Response {
        add(self.proxy.addr, item).await
    }

    async fn all_serve(&self) {
        all_serve(&self.proxy).await;
    }

    async fn all_have(&self, expected: &[&str]) {
        for shop in &self.shops {
            shop.has_items(expected).await;
        }
        self.all_serve().await;
        self.proxy.caught_up().await;
    }

    /// Waits until the status says this of a shop.
    async fn says(&self, shop: usize, text: &str) {
        let addr = self.shops[shop].addr;
        eventually(format!("the status of {addr} to say: {text}"), SOON, async || {
            self.proxy.status_detail(addr).await.contains(text).then_some(())
        })
        .await;
    }

    /// Runs a subcommand, and returns its exit code and its output.
    async fn run(&self, words: &[&str]) -> (i32, String) {
        let api_port = self.proxy.api.port().to_string();
        let mut process = Program::new(SPAWN_PROXY).args(words).args(["--api-port", &api_port]).start();

        let code = process.ended(SOON * 2).await.code().unwrap();
        (code, [process.stdout(), process.log()].concat().join("\n"))
    }

    async fn succeeds(&self, words: &[&str]) {
        let (code, output) = self.run(words).await;
        assert_eq!(code, 0, "{words:?}: {output}");
    }
}

async fn add(proxy: SocketAddr, item: &str) -> Response {
    ask("POST", "/items").body(item).of(proxy).await
}

/// Also waits for the first checks, until which a node only counts as healthy.
async fn all_serve(proxy: &Proxy) {
    let mut looks_in_a_row = 0;

    eventually("all nodes to serve", SOON * 2, async || {
        let status = proxy.api("/status").await;
        let is_good_node = |part: &&Value| part["kind"] == "node" && part["ok"] == true;
        let good = status["data"]["parts"].as_array()?.iter().filter(is_good_node).count();

        looks_in_a_row = if good == 3 { looks_in_a_row + 1 } else { 0 };
        (looks_in_a_row > 2).then_some(())
    })
    .await;
}
