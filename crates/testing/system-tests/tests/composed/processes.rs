//! The compose setup as local processes, connected by links that can be cut.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use testkit::{
    ConsulServer, FaultLink, Process, Program, RedisServer, TempDir, binary, eventually, free_port, http,
};
use tokio::sync::Mutex;

use crate::stage::{Places, SOON, Stage};

/// A component's process, and the indexes of its links.
#[derive(Debug)]
struct Part {
    process: Process,
    links: Vec<usize>,
}

#[derive(Debug)]
pub(crate) struct Processes {
    parts: BTreeMap<String, Mutex<Part>>,
    redis: Mutex<RedisServer>,
    consul: Mutex<ConsulServer>,
    links: Vec<FaultLink>,
    places: Places,
    /// The pids of frozen processes, by component.
    frozen: Mutex<BTreeMap<String, Vec<String>>>,
    _folder: TempDir,
}

/// Collects processes and links during startup.
struct Builder {
    folder: TempDir,
    store: String,
    lock: SocketAddr,
    places: Places,
    parts: BTreeMap<String, Mutex<Part>>,
    links: Vec<FaultLink>,
}

fn local() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()))
}

impl Processes {
    pub(crate) async fn up() -> Self {
        let (redis, consul) = (RedisServer::start().await, ConsulServer::start().await);
        let places = Places {
            proxy: local(),
            proxy_api: local(),
            keyrouter: local(),
            agent: local(),
            demos: [local(), local(), local()],
            nodes: [local(), local(), local()],
            runners: [local(), local()],
            job: TempDir::new(),
        };
        let mut builder = Builder {
            folder: TempDir::new(),
            store: consul.url(),
            lock: redis.addr(),
            places,
            parts: BTreeMap::new(),
            links: Vec::new(),
        };
        builder.proxy_and_followers();
        builder.demos();
        builder.runners();
        builder.nodes();
        let Builder { folder, places, parts, links, .. } = builder;
        let (redis, consul) = (Mutex::new(redis), Mutex::new(consul));
        Self { parts, redis, consul, links, places, frozen: Mutex::default(), _folder: folder }
    }

    fn part(&self, name: &str) -> &Mutex<Part> {
        self.parts.get(name).unwrap_or_else(|| panic!("there is no {name}"))
    }

    /// The pids to freeze for a component. A demo runs as a child of its agent, so it has two.
    async fn processes_of(&self, name: &str) -> Vec<String> {
        let mut pids = vec![self.part(name).lock().await.process.pid().to_string()];
        if let Some(number) = name.strip_prefix("demo-").and_then(|number| number.parse::<usize>().ok()) {
            let info = http::get(self.places.demos[number - 1], "/info").await.json();
            pids.push(info["pid"].to_string());
        }
        pids
    }
}

impl Builder {
    fn add(&mut self, name: &str, program: Program, links: Vec<usize>) {
        let process = program.name(name).start();
        self.parts.insert(name.to_owned(), Mutex::new(Part { process, links }));
    }

    fn link(&mut self, to: SocketAddr) -> (usize, SocketAddr) {
        self.links.push(FaultLink::to(to));
        (self.links.len() - 1, self.links.last().expect("pushed just now").addr())
    }

    fn agent(&self) -> Program {
        Program::new(binary("reception-agent", "reception-agent")).args(["--backend", &self.store])
    }

    fn proxy_and_followers(&mut self) {
        let (proxy, api) = (self.places.proxy, self.places.proxy_api);
        let program = Program::new(binary("spawn-proxy", "spawn-proxy"))
            .args(["--host", "127.0.0.1", "--port", &proxy.port().to_string()])
            .args(["--api-port", &api.port().to_string(), "--timeout", "5s"])
            .args(["--check-url", "/info"])
            .env("SPAWN_PROXY_HEALTH_CHECK_STATE_URL", "/dump")
            .env("SPAWN_PROXY_HEALTH_CHECK_TIMEOUT", "2s")
            .env("SPAWN_PROXY_UPDATES_TIMEOUT", "10s")
            .arg("--data-dir")
            .arg(self.folder.join("proxy"));
        self.add("spawn-proxy", program, Vec::new());
        let path = |name: &str| self.folder.join(name).display().to_string();
        let config = format!(
            "data-dir = '{}'\n[[render]]\npath = '{}'\nservices = ['demo']\nformat = 'keyrouter'\n\
             min_instances = 2\n[[spawn]]\nservice = 'demo'\nmin_instances = 2\napi = 'http://{api}'\n",
            path("agent"),
            path("services.toml"),
        );
        let config = self.folder.write("agent.toml", config);
        let serve =
            self.agent().args(["serve", "--api", &self.places.agent.to_string(), "--config"]).arg(config);
        self.add("reception-agent", serve, Vec::new());
        let program = Program::new(binary("keyrouter", "keyrouter"))
            .args(["--watch", "--hold-empty", "--address", &self.places.keyrouter.to_string(), "--services"])
            .arg(self.folder.join("services.toml"));
        self.add("keyrouter", program, Vec::new());
    }

    fn demos(&mut self) {
        let demo = binary("demo", "demo");
        for (number, at) in (1..).zip(self.places.demos) {
            let name = format!("demo-{number}");
            // Register the link's address, so that others reach the demo through it.
            let (link, address) = self.link(at);
            let program = self
                .agent()
                .args(["register", "demo", "--id", &name, "--address", "127.0.0.1"])
                .args(["--port", &address.port().to_string(), "--"])
                .arg(&demo)
                .args(["--name", &name, "--address", &at.to_string(), "--data"])
                .arg(self.folder.join(&name));
            self.add(&name, program, vec![link]);
        }
    }

    fn runners(&mut self) {
        let job = system_tests::root().join("deploy/examples/job.sh");
        for (number, api) in (1..).zip(self.places.runners) {
            let name = format!("gone-runner-{number}");
            let (link, lock) = self.link(self.lock);
            let program = Program::new(binary("gone-runner", "gone-runner"))
                .args(["run", "--id", "beat", "--lock", &format!("redis://{lock}"), "--expiry", "10s"])
                .args(["--api", &api.to_string(), "--"])
                .arg(&job)
                .env("JOB_FOLDER", self.places.job.as_os_str())
                .env("JOB_HOST", &name);
            self.add(&name, program, vec![link]);
        }
    }

    fn nodes(&mut self) {
        let secret = self.folder.write("secret", "a secret of the composed test\n");
        // Only its owner may read it.
        assert!(Command::new("chmod").arg("600").arg(&secret).status().is_ok_and(|done| done.success()));
        let listens = [local(), local(), local()];
        let mut links: [Vec<usize>; 3] = Default::default();
        let mut programs = Vec::new();
        for number in 0..3 {
            let mut program = Program::new(binary("cluster-node", "cluster-node"))
                .args(["--name", &format!("cluster-node-{}", number + 1), "--expect", "3"])
                // Long enough that a process starved of CPU time is not declared dead.
                .args(["--read-timeout", "6s"])
                .args(["--listen", &format!("tcp://{}", listens[number])])
                .args(["--api", &self.places.nodes[number].to_string(), "--secret-file"])
                .arg(&secret);
            for peer in (0..3).filter(|peer| *peer != number) {
                let (link, address) = self.link(listens[peer]);
                links[number].push(link);
                links[peer].push(link);
                program = program.args(["--peer", &format!("cluster-node-{}=tcp://{address}", peer + 1)]);
            }
            programs.push(program);
        }
        for (number, (program, links)) in (1..).zip(programs.into_iter().zip(links)) {
            self.add(&format!("cluster-node-{number}"), program, links);
        }
    }
}

/// Sends a signal, by its name.
fn signal(name: &str, pids: &[String]) {
    // A process may have exited meanwhile, so errors are ignored.
    let _ = Command::new("kill").arg(format!("-{name}")).args(pids).status();
}

impl Stage for Processes {
    fn places(&self) -> &Places {
        &self.places
    }

    /// APIs on loopback need no token.
    fn token(&self, _daemon: &str) -> Option<String> {
        None
    }

    async fn kill(&self, name: &str) {
        match name {
            "redis" => drop(self.redis.lock().await.process().kill9()),
            "consul" => drop(self.consul.lock().await.process().kill9()),
            _ => {
                self.part(name).lock().await.process.kill9();
            }
        }
        // The agent's guard process kills the demo too.
        if let Some(number) = name.strip_prefix("demo-").and_then(|number| number.parse::<usize>().ok()) {
            let at = self.places.demos[number - 1];
            eventually(format!("{name} to be dead"), SOON, async || {
                tokio::net::TcpStream::connect(at).await.is_err().then_some(())
            })
            .await;
        }
    }

    async fn start(&self, name: &str) {
        match name {
            "redis" => self.redis.lock().await.restart().await,
            "consul" => self.consul.lock().await.restart().await,
            _ => self.part(name).lock().await.process.restart(),
        }
    }

    async fn restart(&self, name: &str) {
        match name {
            "redis" => drop(self.redis.lock().await.process().stop().await),
            "consul" => drop(self.consul.lock().await.process().stop().await),
            _ => drop(self.part(name).lock().await.process.stop().await),
        }
        self.start(name).await;
    }

    async fn freeze(&self, name: &str) {
        let pids = self.processes_of(name).await;
        signal("STOP", &pids);
        self.frozen.lock().await.insert(name.to_owned(), pids);
    }

    async fn thaw(&self, name: &str) {
        signal("CONT", &self.frozen.lock().await.remove(name).expect("it stands still"));
    }

    async fn cut(&self, name: &str) {
        for link in &self.part(name).lock().await.links {
            self.links[*link].blackhole();
        }
    }

    async fn heal(&self, name: &str) {
        for link in &self.part(name).lock().await.links {
            self.links[*link].heal();
        }
    }

    fn freezes_hosts(&self) -> bool {
        false
    }
}
