//! Three machines on this host, each with its own mount point and service port.

use std::fs::Permissions;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::fs::CWD;
use rustix::mount::{OpenTreeFlags, open_tree};
use serde_json::Value;
use testkit::{FaultLink, Process, Program, TempDir, free_port, scaled};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) const SOON: Duration = Duration::from_secs(60);
pub(crate) const RUNNER: &str = env!("CARGO_BIN_EXE_standby-runner");

pub(crate) struct Machine {
    pub(crate) address: String,
    pub(crate) public: u16,
    pub(crate) service: u16,
    /// See [`Group::with_links`]. The address is that at which the runner listens.
    link: Option<(FaultLink, SocketAddr)>,
    process: Option<Process>,
}

impl Machine {
    pub(crate) fn link(&self) -> &FaultLink {
        &self.link.as_ref().unwrap().0
    }
}

pub(crate) struct Group {
    pub(crate) machines: [Machine; 3],
    pub(crate) id: &'static str,
    pub(crate) lock: String,
    pub(crate) flags: Vec<&'static str>,
    pub(crate) has_ports: bool,
    /// See [`Group::with_own_files`].
    has_own_files: bool,
    /// A shell line, which finds the mount in `$0` and its port in `$1`.
    pub(crate) service: String,
    /// A shell line that runs before the runner, in a mount namespace of its own.
    pub(crate) prelude: Option<&'static str>,
    /// The program of the runners and commands that are started from now on.
    pub(crate) program: PathBuf,
    /// A library for `LD_PRELOAD`.
    pub(crate) preload: Option<PathBuf>,
    pub(crate) dir: TempDir,
    /// The same directory without what gets mounted in it. That takes root.
    unsealed: Option<OwnedFd>,
}

impl Group {
    pub(crate) fn new() -> Self {
        let dir = TempDir::new();
        std::fs::set_permissions(&*dir, Permissions::from_mode(0o755)).unwrap();
        std::fs::set_permissions(dir.write("secret", "sixteen characters\n"), Permissions::from_mode(0o600))
            .unwrap();
        std::fs::create_dir(dir.join("seed")).unwrap();
        dir.write("notes.py", include_str!("notes.py"));
        dir.write("settings.toml", "secret-file = 'secret'\n");
        let machine = || Machine {
            address: format!("127.0.0.1:{}", free_port()),
            public: free_port(),
            service: free_port(),
            link: None,
            process: None,
        };
        Self {
            machines: [machine(), machine(), machine()],
            id: "notes",
            lock: format!("file:{}", dir.join("lock").display()),
            flags: Vec::new(),
            has_ports: true,
            has_own_files: false,
            service: "exec python3 -S notes.py $0 $1".into(),
            prelude: None,
            program: RUNNER.into(),
            preload: None,
            unsealed: open_tree(
                CWD,
                &*dir,
                OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC,
            )
            .ok(),
            dir,
        }
    }

    /// All connections to a runner pass a link that can fail.
    pub(crate) fn with_links() -> Self {
        let mut group = Self::new();
        for machine in &mut group.machines {
            let listen = machine.address.parse().unwrap();
            let link = FaultLink::to(listen);
            machine.address = link.addr().to_string();
            machine.link = Some((link, listen));
        }
        group
    }

    /// Each machine has its own `/srv` and `/var/lib`, and the group mirrors `/srv/notes`. What a service does in the
    /// temporary directory would not count, since that may be lost.
    pub(crate) fn with_own_files() -> Self {
        let mut group = Self::new();
        for machine in 0..3 {
            std::fs::create_dir_all(group.own_file(machine, "/srv/notes")).unwrap();
            std::fs::create_dir_all(group.own_file(machine, "/var/lib")).unwrap();
        }

        // Such a machine has no database of dpkg.
        group
            .dir
            .write("settings.toml", "secret-file = 'secret'\nignore-unprotected = ['unknown:packages']\n");
        group.has_own_files = true;
        group.prelude = Some(
            "own=own-${STANDBY_RUNNER_STATE_DIR:-state0}; mount -t tmpfs none /run; mount --bind $own/srv /srv; \
             mount --bind $own/var/lib /var/lib; exec",
        );
        group
    }

    /// Where the test finds what this machine has at this path.
    pub(crate) fn own_file(&self, machine: usize, path: &str) -> PathBuf {
        self.dir.join(format!("own-state{machine}{path}"))
    }

    /// Creates the group on machine 0, which so becomes the primary, and starts all three.
    pub(crate) async fn up(mut self) -> Self {
        let source = if self.has_own_files { "--dir /srv/notes" } else { "--from seed" };
        self.done(&format!("init --state-dir state0 {source}")).await;
        (0..3).rev().for_each(|machine| _ = self.start(machine));
        assert_eq!(self.whole().await, 0);
        self
    }

    fn program(&self, words: &str) -> Program {
        let program = match self.prelude {
            Some(line) => Program::new("unshare")
                .args(["-m", "sh", "-ec", &format!("{line} \"$0\" \"$@\"")])
                .arg(&self.program),
            None => Program::new(&self.program),
        };
        let program = match &self.preload {
            Some(library) => program.env("LD_PRELOAD", library),
            None => program,
        };
        let program = program.folder(&*self.dir).env("STANDBY_RUNNER_CONFIG", "settings.toml");
        program
            .env("STANDBY_RUNNER_ID", self.id)
            .env("STANDBY_RUNNER_LOCK", &self.lock)
            .args(words.split(' '))
    }

    pub(crate) fn start(&mut self, n: usize) -> &mut Process {
        self.start_with_command_of(n, n)
    }

    pub(crate) fn start_with_command_of(&mut self, n: usize, model: usize) -> &mut Process {
        let Machine { address, public, service, link, .. } = &self.machines[n];
        let mut own = format!("run --api 127.0.0.1:0 --advertise {address}");
        if let Some((_, listen)) = link {
            own += &format!(" --listen {listen}");
        }
        if self.has_ports {
            own += &format!(" --port 127.0.0.1:{public}=127.0.0.1:{service}");
        }
        let program = self.program(&own).name(format!("machine {n}")).args(&self.flags);
        let layout = if self.has_own_files { "STANDBY_RUNNER_DIR" } else { "STANDBY_RUNNER_MOUNT" };
        let program = program.env(layout, self.mount(n)).env("STANDBY_RUNNER_STATE_DIR", format!("state{n}"));
        let process = program
            .args(["--", "sh", "-c", &self.service])
            .arg(self.mount(model))
            .arg(self.machines[model].service.to_string())
            .start();
        self.machines[n].process.insert(process)
    }

    pub(crate) fn runner(&mut self, machine: usize) -> &mut Process {
        self.machines[machine].process.as_mut().unwrap()
    }

    pub(crate) fn take_runner(&mut self, machine: usize) -> Process {
        self.machines[machine].process.take().unwrap()
    }

    /// Kills a machine, and deletes its disk.
    pub(crate) fn lose(&mut self, machine: usize) {
        self.runner(machine).kill9();

        // A busy machine may take a moment to lift the seal.
        let deadline = Instant::now() + SOON;
        while let Err(error) = std::fs::remove_dir_all(self.dir.join(format!("state{machine}"))) {
            assert!(Instant::now() < deadline, "{error}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Kills these machines at one moment. Their runners will find that they have been rebooted.
    pub(crate) fn cut_power(&mut self, machines: &[usize]) {
        // None may live to see another one die.
        machines.iter().for_each(|machine| self.runner(*machine).sigstop());

        for &machine in machines {
            self.runner(machine).kill9();
            self.mark_as_rebooted(machine);
        }
    }

    pub(crate) fn mark_as_rebooted(&self, machine: usize) {
        self.edit_marks(machine, |marks| marks["boot"] = "an earlier boot".into());
    }

    pub(crate) fn mount(&self, machine: usize) -> PathBuf {
        if self.has_own_files { "/srv/notes".into() } else { self.dir.join(format!("mount{machine}")) }
    }

    /// A machine's copy as its disk has it, where a test can damage it.
    pub(crate) fn data(&self, machine: usize) -> PathBuf {
        let alias = |top: &OwnedFd| format!("/proc/{}/fd/{}", std::process::id(), top.as_raw_fd()).into();
        let top: PathBuf = self.unsealed.as_ref().map_or(self.dir.to_path_buf(), alias);
        top.join(format!("state{machine}/data"))
    }

    pub(crate) fn edit_marks(&self, machine: usize, edit: impl FnOnce(&mut Value)) {
        let path = self.dir.join(format!("state{machine}/copy.json"));
        let mut marks = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        edit(&mut marks);
        std::fs::write(path, marks.to_string()).unwrap();
    }

    /// Runs a subcommand, and returns its exit code and all that it printed.
    pub(crate) async fn call(&self, words: &str) -> (i32, String) {
        ending(&mut self.spawn(words)).await
    }

    pub(crate) fn spawn(&self, words: &str) -> Process {
        self.program(words).start()
    }

    pub(crate) async fn done(&self, words: &str) -> String {
        self.says(words, 0, "").await
    }

    pub(crate) async fn says(&self, words: &str, code: i32, text: &str) -> String {
        let (exit, said) = self.call(words).await;
        assert!(exit == code && said.contains(text), "`{words}` exited with {exit}: {said}");
        said
    }

    /// Waits until `status` says this, in its advice or about a machine.
    pub(crate) async fn status(&self, text: &str) -> (i32, String) {
        self.status_with(text, |said| said.split(r#""checks":"#).next().unwrap_or(said)).await
    }

    async fn status_with(&self, text: &str, part: fn(&str) -> &str) -> (i32, String) {
        let deadline = Instant::now() + scaled(SOON);
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let (exit, said) = self.call("status --json").await;
            if part(&said).contains(text) {
                return (exit, said);
            }
            assert!(Instant::now() < deadline, "status does not say {text}, but: {said}");
        }
    }

    /// Waits until this check of `status` fails, and returns its findings.
    pub(crate) async fn failing(&self, code: &str) -> String {
        let (exit, said) =
            self.status_with(&format!(r#"{{"code":"{code}","result":"failed""#), |all| all).await;
        assert_eq!(exit, 1);

        let status: Value = serde_json::from_str(&said).unwrap();
        let mut checks = status["checks"].as_array().unwrap().iter();
        checks.find(|check| check["code"] == code).unwrap()["findings"].to_string()
    }

    /// Waits until any machine can be lost, and returns the primary.
    pub(crate) async fn whole(&self) -> usize {
        let (code, said) = self.status("Any one machine can be lost").await;
        let status: Value = serde_json::from_str(&said).unwrap();
        assert_eq!((code, status["machines"].as_array().unwrap().len()), (0, 3), "{said}");
        self.machines.iter().position(|machine| status["primary"] == machine.address).unwrap()
    }

    pub(crate) async fn connect(&self, machine: usize) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.machines[machine].public)).await.unwrap()
    }

    /// Sends a request on a new connection, closes that direction, and reads to the end.
    pub(crate) async fn ask(&self, machine: usize, line: &str) -> String {
        let mut socket = self.connect(machine).await;
        socket.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        socket.shutdown().await.unwrap();
        rest(&mut socket).await.unwrap()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.machines.iter_mut().for_each(|machine| machine.process = None);
        if !self.has_own_files {
            (0..3).for_each(|machine| drop(mirror::remove_stale_mount(&self.mount(machine))));
        }
    }
}

pub(crate) async fn rest(socket: &mut TcpStream) -> io::Result<String> {
    let mut text = String::new();
    tokio::time::timeout(scaled(SOON), socket.read_to_string(&mut text)).await.unwrap()?;
    Ok(text.trim_end().to_owned())
}

pub(crate) async fn ending(process: &mut Process) -> (i32, String) {
    let code = process.ended(SOON).await.code().unwrap();
    (code, [process.stdout(), process.log()].concat().join("\n"))
}

/// Asserts that a runner exits with 78, and says this.
pub(crate) async fn refuses(process: &mut Process, text: &str) {
    let (code, said) = ending(process).await;
    assert!(code == 78 && said.contains(text), "exit {code}: {said}");
}
