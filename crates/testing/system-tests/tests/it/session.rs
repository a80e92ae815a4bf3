//! A shell session that runs a page's commands in order, with its own ports, hosts and programs.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use system_tests::{Block, DAEMONS, Mark};
use testkit::{TempDir, binary, free_port, scaled};

/// How long to wait for a command's output to match the page.
const SOON: Duration = Duration::from_secs(60);

/// Read-only commands, which can be retried until their output matches the page.
const LOOKS: [&str; 6] = [
    "curl ",
    "cluster-node members ",
    "gone-runner list ",
    "gone-runner status ",
    "reception-agent list ",
    "reception-agent leader ",
];

/// A block's commands with their expected output: the `$ ` lines of a console block, or a whole `sh` block.
pub(crate) fn commands(block: &Block) -> Vec<(String, Vec<String>)> {
    if block.language == "sh" {
        // A subshell with `set -e`, so that the first failing command is noticed.
        return vec![(format!("(set -e\n{})", block.text), Vec::new())];
    }
    let mut found: Vec<(String, Vec<String>)> = Vec::new();
    for line in block.text.lines() {
        match (line.strip_prefix("$ "), found.last_mut()) {
            (Some(command), _) => found.push((command.to_owned(), Vec::new())),
            (None, Some((command, said))) => match command.strip_suffix('\\') {
                Some(begun) if said.is_empty() => *command = format!("{begun} {}", line.trim()),
                _ => said.push(line.to_owned()),
            },
            (None, None) => {}
        }
    }
    found
}

pub(crate) struct Session {
    child: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    folder: PathBuf,
    /// Substitutions: text on the page, and its replacement in this session.
    names: Vec<(String, String)>,
    started: usize,
}

impl Session {
    /// Starts a shell that maps each of `ports` to a free port, and the hosts `10.0.0.N` to loopback.
    pub(crate) fn new(folder: &TempDir, ports: &[u16]) -> Self {
        let bin = binary("demo", "demo").parent().unwrap().to_owned();
        for name in DAEMONS {
            binary(name, name);
        }
        // A reader would wait until a program listens; here curl retries instead.
        folder.write(
            ".curlrc",
            "silent\nfail-with-body\nretry = 60\nretry-connrefused\nretry-delay = 1\nmax-time = 120\n",
        );
        let own_bin = folder.join("bin");
        std::fs::create_dir(&own_bin).unwrap();
        let mut names: Vec<(String, String)> =
            ports.iter().map(|port| (port.to_string(), free_port().to_string())).collect();
        let mut bash = Command::new("bash");
        for (name, usual) in
            [("SPAWN_PROXY_PORT", "7117"), ("SPAWN_PROXY_API_PORT", "7118"), ("RECEPTION_AGENT_API", "7130")]
        {
            if let Some((_, port)) = names.iter().find(|(port, _)| port == usual) {
                let address = if name.ends_with("_API") { format!("127.0.0.1:{port}") } else { port.clone() };
                bash.env(name, address);
            }
        }
        // All of 127.0.0.0/8 is loopback, so a unique port number yields a unique subnet.
        let [high, low] = free_port().to_be_bytes();
        names.push(("10.0.0.".to_owned(), format!("127.{high}.{low}.")));
        names.push(("/usr/local/bin/".to_owned(), format!("{}/", own_bin.display())));
        bash.current_dir(&**folder).env("HOME", folder.as_os_str()).process_group(0);
        bash.env_remove("XDG_STATE_HOME").env_remove("STATE_DIRECTORY");
        bash.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default()));
        bash.env("RECEPTION_AGENT_BACKEND", format!("file:{}", folder.join("store").display()));
        let mut child = bash.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (to, from) = (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()));
        let mut session = Self { child, to, from, folder: folder.to_path_buf(), names, started: 0 };
        session.run("set -m");
        session
    }

    fn own(&self, text: &str) -> String {
        let (mut own, mut rest) = (String::new(), text);
        while let Some(sign) = rest.chars().next() {
            let found = self.names.iter().find(|(name, _)| rest.starts_with(name));
            let (length, here) = found.map_or((sign.len_utf8(), &rest[..sign.len_utf8()]), |(name, here)| {
                (name.len(), here.as_str())
            });
            own.push_str(here);
            rest = &rest[length..];
        }
        own
    }

    /// Runs a block according to its mark. Panics unless the output matches the page.
    pub(crate) fn go_through(&mut self, page: &Path, block: &Block) {
        let block = Block { text: self.own(&block.text), ..block.clone() };
        match &block.mark {
            Mark::None | Mark::OnlyShown(_) => {}
            Mark::File(name) => std::fs::write(self.folder.join(name), &block.text).unwrap(),
            Mark::Prepare => {
                let said = self.run(&block.text);
                assert!(said.ends_with("ended with 0\n"), "{}: {}{said}", page.display(), block.text);
            }
            Mark::Run => {
                for (command, wanted) in commands(&block) {
                    let looks = LOOKS.iter().any(|look| command.starts_with(look))
                        && ![" -X", " -d", " --data"].iter().any(|flag| command.contains(flag));
                    self.expect(page, &command, &wanted, looks);
                }
            }
            Mark::RunForAMoment => {
                for (command, wanted) in commands(&block) {
                    std::fs::write(self.folder.join("moment"), &command).unwrap();
                    self.expect(page, "timeout 3 bash moment; [ $? = 124 ]", &wanted, true);
                }
            }
            Mark::RunInBackground => {
                let all = if block.language == "sh" { vec![(block.text, vec![])] } else { commands(&block) };
                for (command, wanted) in all {
                    self.started += 1;
                    let log = format!("background-{}.log", self.started);
                    // `wait` keeps the job alive, so that its own children are killed with it.
                    self.run(&format!("{{ {command}\nwait\n}} >{log} 2>&1 &"));
                    self.expect(page, &format!("cat {log}"), &wanted, true);
                }
            }
        }
    }

    /// Runs a command and returns its output, followed by a line with its exit status.
    fn run(&mut self, command: &str) -> String {
        // One line has both the end mark and the status: background programs may print between any two lines.
        writeln!(self.to, "{}\nprintf '\\n@@@ %s\\n' $?", command.trim_end()).unwrap();
        let mut said = String::new();
        loop {
            let mut line = String::new();
            assert!(self.from.read_line(&mut line).unwrap() > 0, "the shell ended in: {command}\n{said}");
            if let Some((before, status)) = line.split_once("@@@ ") {
                return format!("{said}{before}ended with {status}");
            }
            said.push_str(&line);
        }
    }

    /// Runs a command and checks its output. Only read-only commands (`looks`) are retried.
    fn expect(&mut self, page: &Path, command: &str, wanted: &[String], looks: bool) {
        let limit = Instant::now() + scaled(SOON);
        let both = if command.ends_with('&') { command.to_owned() } else { format!("{{ {command}\n}} 2>&1") };
        loop {
            let said = self.run(&both);
            let missing: Vec<&String> = wanted.iter().filter(|line| !says(&said, line)).collect();
            // If the page shows output, the exit status is ignored: the page may show an error.
            if missing.is_empty() && (!wanted.is_empty() || said.ends_with("ended with 0\n")) {
                return;
            }
            assert!(
                looks && Instant::now() < limit,
                "{}: {command}\nsaid\n{said}\nand not\n{missing:#?}",
                page.display()
            );
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // With `set -m` each job has its own process group, and `jobs -p` lists them.
        let all = "for job in $(jobs -p); do kill -CONT -- -$job; kill -- -$job; done; wait; exit";
        let _ = writeln!(self.to, "{all}");
        let limit = Instant::now() + Duration::from_secs(20);
        while Instant::now() < limit && matches!(self.child.try_wait(), Ok(None)) {
            std::thread::sleep(Duration::from_millis(20));
        }
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
    }
}

/// Whether the output contains a line of the page. Numbers, UUIDs and `date:` lines are not compared, and
/// `...` matches anything.
fn says(said: &str, line: &str) -> bool {
    let plain = |text: &str| {
        let text = without_ids(text);
        let (mut found, mut before, mut name) = (String::new(), ' ', false);
        for sign in text.chars() {
            // Digits in a name such as `cache1` are compared; those in `21T17` are not.
            if !before.is_ascii_alphanumeric() {
                name = sign.is_ascii_alphabetic();
            }
            before = sign;
            match sign {
                sign if sign.is_ascii_digit() && !name => {
                    if !found.ends_with('#') {
                        found.push('#');
                    }
                }
                sign if sign.is_whitespace() => {
                    if !found.ends_with(' ') {
                        found.push(' ');
                    }
                }
                sign => found.push(sign),
            }
        }
        found.trim().to_owned()
    };
    if line.starts_with("date:") {
        return true;
    }
    let said = plain(said);
    line.split("...").map(plain).all(|part| said.contains(&part))
}

/// The text with `0` for each UUID in it.
fn without_ids(text: &str) -> String {
    let part = |sign: char| sign.is_ascii_hexdigit() || sign == '-';
    let (mut plain, mut rest) = (String::new(), text);
    while let Some(start) = rest.find(part) {
        let end = rest[start..].find(|sign| !part(sign)).map_or(rest.len(), |end| start + end);
        plain.push_str(&rest[..start]);
        plain.push_str(if end - start == 36 { "0" } else { &rest[start..end] });
        rest = &rest[end..];
    }
    plain + rest
}

#[test]
fn output_of_a_background_program_does_not_hide_the_exit_status() {
    let folder = TempDir::new();
    let mut session = Session::new(&folder, &[]);
    session.run("for _ in {1..5000}; do echo noise; done &");
    for status in 0..100 {
        let said = session.run(&format!("(exit {status})"));
        assert_eq!(said.lines().last(), Some(format!("ended with {status}").as_str()));
    }
}

#[test]
fn what_a_page_says_is_recognized() {
    assert!(says("content-length: 31\r\n", "content-length: 8") && says("a 1.5  b", "a 27.25 b"));
    assert!(says("{\"a\":1,\"b\":2}", "... \"b\":7} ...") && !says("{\"a\":1}", "{\"b\":1}"));
    assert!(!says("cache1", "cache1:6379") && !says("cache1", "cache2") && says("cache12:1", "cache12:22"));
    let ids = ["0c6a2f6e-3a0e-4b8e-9a53-0a2f1f6f7c11", "f47ac10b-58cc-4372-a567-0e02b2c3d479"];
    assert!(
        says(&format!("+ {} a", ids[0]), &format!("+ {} a", ids[1]))
            && !says("+ a", &format!("+ {} a", ids[1]))
    );
    let block = Block { language: "console".into(), text: "$ a \\\n  b\nc\n$ d\n".into(), mark: Mark::None };
    assert_eq!(commands(&block), [("a  b".into(), vec!["c".into()]), ("d".into(), vec![])]);
}
