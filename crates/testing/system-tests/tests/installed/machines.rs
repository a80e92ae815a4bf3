//! Three machines and a client. Each is a container without a network of Docker's, and is wired to a bridge in the
//! client's namespace. A machine runs systemd on cgroup v2, and can run a Docker engine of its own.

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use system_tests::{build_image, root};
use testkit::beats::Beats;
use testkit::{TempDir, binary, needs, scaled};

pub(crate) const CLIENT_V4: &str = "10.0.0.9";
pub(crate) const CLIENT_V6: &str = "fd00::9";
pub(crate) const STORE: &str = "etcd://10.0.0.1,10.0.0.2,10.0.0.3";

const IMAGE: &str = "muster/installed-test";
const FILES: &str = "crates/testing/system-tests/tests/installed";
const TEMPLATE: &str = "standby-runner@.service";
const TIMEOUT: Duration = Duration::from_secs(180);
const MACHINE_OPTIONS: &str = "--cgroupns private --device /dev/fuse --tmpfs /run:exec --volume /var/lib \
    --cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add SYS_PTRACE \
    --security-opt seccomp=unconfined --security-opt apparmor=unconfined --env container=docker";
const ETCD: &str = "
cat >/etc/default/etcd <<END
ETCD_NAME=$HERE
ETCD_LISTEN_PEER_URLS=http://$HERE:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://$HERE:2380
ETCD_LISTEN_CLIENT_URLS=http://$HERE:2379
ETCD_ADVERTISE_CLIENT_URLS=http://$HERE:2379
ETCD_INITIAL_CLUSTER=10.0.0.1=http://10.0.0.1:2380,10.0.0.2=http://10.0.0.2:2380,10.0.0.3=http://10.0.0.3:2380
ETCD_ELECTION_TIMEOUT=500
END
systemctl enable etcd && systemctl start --no-block etcd";

/// A container, removed on drop.
pub(crate) struct Machine {
    container: String,
    /// The last part of its addresses.
    number: usize,
}

pub(crate) struct Lab {
    pub(crate) machines: Vec<Machine>,
    pub(crate) client: Machine,
    /// Every machine has these at `/beats`.
    pub(crate) beats: Beats,
    /// Every machine has this at `/given`.
    pub(crate) given: TempDir,
    /// The machines have both runners from the start.
    has_programs: bool,
}

impl Lab {
    pub(crate) async fn new(count: usize) -> Self {
        build_plain_image();
        Self::of_image(count, IMAGE, true).await
    }

    /// Machines that have nothing of ours.
    pub(crate) async fn without_programs(count: usize) -> Self {
        build_plain_image();
        Self::of_image(count, IMAGE, false).await
    }

    /// Machines on which `dockerfile` has installed more. It begins with the image of those of [`Self::new`].
    pub(crate) async fn with_more(count: usize, image: &str, dockerfile: &str) -> Self {
        build_plain_image();
        build_image(image, dockerfile);
        Self::of_image(count, image, true).await
    }

    async fn of_image(count: usize, image: &str, has_programs: bool) -> Self {
        let given = TempDir::new();
        succeeded(Command::new("cp").arg("-rT").arg(root().join(FILES)).arg(&*given));
        succeeded(Command::new("chmod").arg("755").arg(&*given));
        let client = Machine::create(9, &["--cap-add", "NET_ADMIN", IMAGE, "sleep", "3600"]);
        succeeded(Command::new("docker").args(["start", &client.container]));
        client.sh(&format!("ip link add lan type bridge && {}", client.addresses_for("lan")));

        let mut lab = Self { machines: Vec::new(), client, beats: Beats::new(), given, has_programs };
        for number in 1..=count {
            let machine = lab.create_machine(number, image);
            lab.boot(&machine).await;
            lab.machines.push(machine);
        }
        lab
    }

    /// Three machines, each with a member of etcd.
    pub(crate) async fn with_store() -> Self {
        let lab = Self::new(3).await;
        lab.on_each(ETCD);
        lab
    }

    fn create_machine(&self, number: usize, image: &str) -> Machine {
        let mut volumes = vec![
            format!("{}:/given:ro", self.given.display()),
            format!("{}:/beats", self.beats.folder().display()),
        ];
        let programs = [
            format!("{}:/usr/bin/standby-runner:ro", binary("standby-runner", "standby-runner").display()),
            format!("{}:/usr/bin/gone-runner:ro", binary("gone-runner", "gone-runner").display()),
            format!(
                "{}:/usr/lib/systemd/system/{TEMPLATE}:ro",
                root().join("deploy/systemd").join(TEMPLATE).display()
            ),
        ];
        if self.has_programs {
            volumes.extend(programs);
        }

        let mut arguments: Vec<&str> = MACHINE_OPTIONS.split_whitespace().collect();
        arguments.extend(volumes.iter().flat_map(|volume| ["--volume", volume]));
        arguments.extend([image, "sh", "/given/boot.sh"]);
        Machine::create(number, &arguments)
    }

    /// Returns when all enabled units have started.
    pub(crate) async fn boot(&self, machine: &Machine) {
        succeeded(Command::new("docker").args(["start", &machine.container]));
        machine.until("test -e /run/waits-for-network").await;

        let link = machine.link();
        let wire = format!("link add {link} master lan up type veth peer name eth0 netns {}", machine.pid());
        succeeded(
            Command::new("nsenter")
                .args(["--net", "--target", &self.client.pid(), "ip"])
                .args(wire.split(' ')),
        );
        machine.sh(&format!("{} && touch /run/has-network", machine.addresses_for("eth0")));
        machine.until("systemctl is-active basic.target").await;
    }

    /// Nothing is stopped in order, and no connection is closed.
    pub(crate) fn cut_power(&self, machine: &Machine) {
        self.client.sh(&format!("ip link delete {}", machine.link()));
        succeeded(Command::new("docker").args(["kill", &machine.container]));
        succeeded(Command::new("docker").args(["wait", &machine.container]));
    }

    pub(crate) async fn reboot(&self, machine: &Machine) {
        // The shell is killed along with all else.
        machine.run("systemctl reboot");
        succeeded(Command::new("timeout").args(["80", "docker", "wait", &machine.container]));
        // The kernel may not have removed the link yet.
        self.client.run(&format!("ip link delete {}", machine.link()));
        self.boot(machine).await;
    }

    pub(crate) fn set_connected(&self, machine: &Machine, is_connected: bool) {
        let master = if is_connected { "master lan" } else { "nomaster" };
        self.client.sh(&format!("ip link set {} {master}", machine.link()));
    }

    pub(crate) fn on_each(&self, line: &str) {
        std::thread::scope(|scope| {
            for machine in &self.machines {
                scope.spawn(|| machine.sh(line));
            }
        });
    }

    /// The machines other than this one.
    pub(crate) fn others(&self, machine: &Machine) -> Vec<&Machine> {
        self.machines.iter().filter(|other| other.number != machine.number).collect()
    }
}

impl Machine {
    fn create(number: usize, arguments: &[&str]) -> Self {
        let mut create = Command::new("docker");
        create.args(["create", "--network", "none", "--sysctl", "net.ipv6.conf.all.disable_ipv6=0"]);
        create.args(["--hostname", &format!("m{number}"), "--env", &format!("HERE=10.0.0.{number}")]);
        Self { container: succeeded(create.args(arguments)), number }
    }

    pub(crate) fn ipv4(&self) -> String {
        format!("10.0.0.{}", self.number)
    }

    pub(crate) fn ipv6(&self) -> String {
        format!("fd00::{}", self.number)
    }

    fn link(&self) -> String {
        format!("m{}", self.number)
    }

    fn addresses_for(&self, device: &str) -> String {
        let (ipv4, ipv6) = (self.ipv4(), self.ipv6());
        format!(
            "ip link set {device} up address 02:00:00:00:00:0{} && ip address add {ipv4}/24 dev {device} && \
             ip address add {ipv6}/64 dev {device} nodad",
            self.number
        )
    }

    fn pid(&self) -> String {
        succeeded(Command::new("docker").args(["inspect", "--format", "{{.State.Pid}}", &self.container]))
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = Command::new("docker");
        shell.args([
            "exec",
            &self.container,
            "timeout",
            &scaled(TIMEOUT).as_secs().to_string(),
            "sh",
            "-ec",
            line,
        ]);
        shell
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        self.shell(line).output().unwrap()
    }

    /// Runs a line that must succeed, and returns what it has printed.
    #[track_caller]
    pub(crate) fn sh(&self, line: &str) -> String {
        succeeded(&mut self.shell(line))
    }

    /// Runs a line that must exit with this code, and print this text.
    #[track_caller]
    pub(crate) fn refuses(&self, line: &str, code: i32, text: &str) {
        let output = self.run(line);
        let said = printed(&output);
        assert!(
            output.status.code() == Some(code) && said.contains(text),
            "`{line}`: {}: {said}",
            output.status
        );
    }

    /// Repeats a line until it succeeds.
    pub(crate) async fn until(&self, line: &str) -> String {
        let began = std::time::Instant::now();
        loop {
            let output = self.run(line);
            if output.status.success() {
                return printed(&output);
            }
            assert!(
                began.elapsed() < scaled(TIMEOUT),
                "on m{}, `{line}` still fails: {}",
                self.number,
                printed(&output)
            );
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal = self.run(
                "journalctl --no-hostname --lines 400 | grep -v -e ' etcd' -e ' containerd' | tail -n 50; tail /run/output",
            );
            eprintln!(
                "--- m{}\n{}{}",
                self.number,
                printed(&docker(&["logs", &self.container])),
                printed(&journal)
            );
        }
        docker(&["rm", "--force", "--volumes", &self.container]);
    }
}

fn build_plain_image() {
    needs::root();
    needs::docker();
    build_image(IMAGE, include_str!("Dockerfile"));
}

fn docker(arguments: &[&str]) -> Output {
    let output = Command::new("docker").args(arguments).stdin(Stdio::null()).output();
    output.unwrap_or_else(|_| Command::new("false").output().unwrap())
}

pub(crate) fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[track_caller]
fn succeeded(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}: {}", output.status, printed(&output));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
