//! Tests of the Python client from the reference and the Rust client in `cluster`.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use cluster::app::App;
use cluster::{Event, Target};
use testkit::FaultLink;

use crate::apps::{endpoint, sessions, spawn, start};
use crate::harness::*;

const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/app.py");
/// In total, more than the receiving node's window and its application's stream can hold.
const MESSAGES: usize = 30_000;
const LENGTH: usize = 1000;

/// The client of the reference, killed on drop.
pub(crate) struct Client(pub(crate) Child);

impl Client {
    pub(crate) fn start(endpoint: &str, words: &[&str], stdin: Stdio, stdout: &Path) -> Self {
        let file = std::fs::File::create(stdout).unwrap();
        let mut command = Command::new(testkit::python_with_zmq());
        Self(command.arg(CLIENT).arg(endpoint).args(words).stdin(stdin).stdout(file).spawn().unwrap())
    }
}

/// Runs this Python code, which can import the client as the module `app`.
fn program(code: &str, args: &[&str]) -> Client {
    let mut command = Command::new(testkit::python_with_zmq());
    let folder = Path::new(CLIENT).parent().unwrap();
    Client(command.args(["-B", "-c", code]).args(args).current_dir(folder).spawn().unwrap())
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn lines(path: &Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn at_full_rate_everything_arrives_in_order() {
    // Long timeouts, so that a process that briefly gets no CPU is not dropped.
    let plan = Plan::of(3).flags(&["--app-patience", "60s", "--read-timeout", "60s"]);
    let nodes = start(&plan, 3).await;
    let mut receivers = Vec::new();
    for at in [2, 3] {
        let output = plan.dir.join(format!("received-{at}"));
        receivers.push((Client::start(&endpoint(&plan, at), &[], Stdio::null(), &output), output));
        sessions(&nodes[at - 1], 1).await;
    }
    let text = |number: usize| format!("{number:0LENGTH$}");
    let (begin, errors) = (Instant::now(), plan.dir.join("sender"));
    let mut sender = Client::start(&endpoint(&plan, 1), &["send"], Stdio::piped(), &errors);
    let mut stdin = sender.0.stdin.take().unwrap();
    let feeding = std::thread::spawn(move || {
        let all: String = (0..MESSAGES).map(|number| text(number) + "\n").collect();
        stdin.write_all(all.as_bytes()).unwrap();
    });
    let limit = SOON * 4;
    let status = testkit::eventually("all answers", limit, async || sender.0.try_wait().unwrap()).await;
    feeding.join().unwrap();
    assert!(status.success(), "{status}");
    println!("{MESSAGES} messages were answered within {:?}", begin.elapsed());
    for (_client, output) in &receivers {
        testkit::eventually("all messages", limit, async || {
            let count = std::fs::metadata(output).unwrap().len();
            (count >= (MESSAGES * (LENGTH + 1)) as u64).then_some(())
        })
        .await;
        let lines = lines(output);
        assert!(lines[0].starts_with("# quorum"), "{}", lines[0]);
        let lines = &lines[1..];
        assert_eq!(lines.len(), MESSAGES, "{:?}", lines.iter().find(|line| line.starts_with('#')));
        assert!(lines.iter().enumerate().all(|(number, line)| *line == text(number)));
    }
    println!("and were there within {:?}", begin.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_line_goes_at_once_and_the_receiver_outlives_its_node() {
    let plan = Plan::of(2);
    let mut nodes = spawn(&plan, 2).await;
    let (output, errors) = (plan.dir.join("received"), plan.dir.join("sender"));
    let _receiver = Client::start(&endpoint(&plan, 2), &[], Stdio::null(), &output);
    sessions(&nodes[1], 1).await;
    let mut sender = Client::start(&endpoint(&plan, 1), &["send"], Stdio::piped(), &errors);
    let mut stdin = sender.0.stdin.take().unwrap();
    let came = |text: &str| lines(&output).iter().any(|line| line == text).then_some(());
    writeln!(stdin, "first").unwrap();
    testkit::eventually("the first line", SOON, async || came("first")).await;

    nodes[1].restart().await;
    testkit::eventually("a line after the restart", SOON, async || {
        writeln!(stdin, "again").unwrap();
        came("again")
    })
    .await;
    let gap = lines(&output).into_iter().find(|line| line.starts_with("# gap"));
    assert!(
        gap.is_some_and(|line| line.contains("the node was killed")),
        "nobody knows what was lost with it"
    );
    drop(stdin);
    let status = testkit::eventually("the end", SOON, async || sender.0.try_wait().unwrap()).await;
    assert!(status.success(), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_the_members_at_the_start_and_after_a_restart() {
    let plan = Plan::of(2);
    let mut nodes = spawn(&plan, 2).await;
    let (at, output) = (endpoint(&plan, 1), plan.dir.join("received"));
    let _python = Client::start(&at, &[], Stdio::null(), &output);
    let mut rust = App::connect(&at, 10).await.unwrap();
    assert_eq!(rust.next().await, Some(Event::Join("n2".into())));
    assert_eq!(rust.next().await, Some(Event::Quorum(true)));
    let reported = async |members: &str| {
        testkit::eventually(format!("{members} in Python"), SOON, async || {
            // A quorum change, which lists no members, may follow.
            let is_report = |line: &String| line.starts_with("# quorum") && line.contains(members);
            lines(&output).iter().any(is_report).then_some(())
        })
        .await;
    };
    reported(r#""members":["n2"],"quorum":true"#).await;

    // n2 dies while n1 is down, so the clients get no leave event.
    nodes[0].process.kill9();
    nodes[1].process.kill9();
    nodes[0].restart().await;
    assert_eq!(rust.next().await, Some(Event::Gap(0)));
    assert_eq!(rust.next().await, Some(Event::Leave("n2".into())));
    reported(r#""members":[],"quorum":false"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn suspended_node_gets_no_message_twice() {
    let plan = Plan::of(2).flags(&["--read-timeout", "60s"]);
    let nodes = spawn(&plan, 2).await;
    let (at, output) = (endpoint(&plan, 1), plan.dir.join("sender"));
    let mut events = nodes[1].events(None).await;
    let rust = App::connect(&at, 0).await.unwrap();
    let mut python = Client::start(&at, &["send"], Stdio::piped(), &output);
    sessions(&nodes[0], 2).await;
    nodes[0].process.sigstop();
    let answer = rust.sender().send(Target::Cluster, "rust").await.unwrap();
    python.0.stdin.take().unwrap().write_all(b"python\n").unwrap();
    // ZeroMQ would give up after 30 s.
    tokio::time::sleep(Duration::from_secs(32)).await;
    nodes[0].process.sigcont();
    answer.await.unwrap();
    testkit::eventually("Python's answer", SOON, async || python.0.try_wait().unwrap()).await;
    nodes[0].done("POST", "/broadcast", "end").await;
    let mut came: Vec<String> = Vec::new();
    while came.last().is_none_or(|last| last != "end") {
        came.push(events.next("message").await.data["payload"].as_str().unwrap().to_owned());
    }
    came.sort();
    assert_eq!(came, ["end", "python", "rust"]);
}

/// Writes each message to a file, and welcomes and all other events after a `#`.
const RECORDER: &str = r#"
import json, sys, app
output = open(sys.argv[2], "w", buffering=1)
class Recorder(app.App):
    def take(self, kind, *rest):
        if kind == b"welcome":
            print('# resumed', json.loads(rest[0])["resumed"], file=output)
        return super().take(kind, *rest)
for kind, _, _, payload in Recorder(sys.argv[1], credit=2000).events():
    print(payload.decode() if kind == "message" else f'# {kind}', file=output)
"#;

#[tokio::test(flavor = "multi_thread")]
async fn clients_resume_by_cursor_after_a_cut() {
    let plan = Plan::of(2);
    let n1 = Node::spawn(&plan.program(1).args(["--app", &endpoint(&plan, 1)]), 1).await;
    let mut n2 = Node::spawn(&plan.program(2).args(["--app", "tcp://127.0.0.1:0"]), 2).await;
    let link = FaultLink::to(n2.process.listening("app").await);
    let nodes = [n1, n2];
    joined(&nodes).await;
    let (at, output) = (format!("tcp://{}", link.addr()), plan.dir.join("received"));
    let mut rust = App::connect(&at, 2000).await.unwrap();
    let _python = program(RECORDER, &[&at, output.to_str().unwrap()]);
    sessions(&nodes[1], 2).await;

    let sender = App::connect(&endpoint(&plan, 1), 0).await.unwrap().sender();
    let send = async |numbers: std::ops::Range<usize>| {
        let mut answer = None;
        for number in numbers {
            answer = Some(sender.send(Target::Cluster, number.to_string()).await.unwrap());
        }
        answer.unwrap().await.unwrap();
    };
    let mut came = Vec::new();
    let mut receive = async |count: usize| {
        while came.len() < count {
            let event = tokio::time::timeout(testkit::scaled(SOON), rust.next()).await.expect("an event");
            match event.unwrap() {
                Event::Message(message) => {
                    assert_eq!(message.missed, 0);
                    came.push(String::from_utf8(message.payload.to_vec()).unwrap());
                }
                // The client reports a gap only if the node did not resume its session.
                Event::Gap(count) => panic!("a gap of {count}"),
                _ => {}
            }
        }
        let in_python = |line: &&String| !line.starts_with('#');
        testkit::eventually(format!("{count} messages in Python"), SOON, async || {
            (lines(&output).iter().filter(in_python).count() >= count).then_some(())
        })
        .await;
    };
    send(0..100).await;
    receive(100).await;
    // These are lost with the connections; the next ones are sent while there is no connection.
    link.blackhole();
    send(100..300).await;
    link.cut();
    send(300..500).await;
    link.heal();
    receive(500).await;

    let all: Vec<String> = (0..500).map(|number| number.to_string()).collect();
    assert_eq!(came, all);
    let (others, came): (Vec<_>, Vec<_>) = lines(&output).into_iter().partition(|line| line.starts_with('#'));
    assert_eq!(came, all);
    let resumed = others.iter().filter(|line| *line == "# resumed True").count();
    assert!(resumed >= 2, "at the start and after the cut: {others:?}");
    assert!(!others.iter().any(|line| line == "# resumed False" || line == "# gap"), "{others:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn python_client_with_unread_events_outlives_restarts() {
    let plan = Plan::of(1);
    let mut nodes = spawn(&plan, 1).await;
    let code = "import sys, app\nreader = app.App(sys.argv[1], credit=1)\nwhile True: reader.hear()";
    let _reader = program(code, &[&endpoint(&plan, 1)]);
    for _ in 0..3 {
        sessions(&nodes[0], 1).await;
        nodes[0].restart().await;
    }
    sessions(&nodes[0], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_programs_are_not_left_behind() {
    let plan = Plan::of(2).flags(&["--buffer", "100"]);
    let nodes = start(&plan, 2).await;
    let at = endpoint(&plan, 2);
    let code =
        "import sys, time, app\nfor _ in app.App(sys.argv[1], credit=1000).events(): time.sleep(0.005)";
    let _python = program(code, &[&at]);
    let mut receiver = App::connect(&at, 1000).await.unwrap();
    sessions(&nodes[1], 2).await;
    let sender = App::connect(&endpoint(&plan, 1), 0).await.unwrap().sender();
    // Send concurrently with reading: on a busy machine, sending takes longer than a reader may pause.
    tokio::spawn(async move {
        for _ in 0..5000 {
            sender.send(Target::Cluster, "x").await.unwrap();
        }
    });
    // Reading half of the credit takes them longer than --app-patience.
    for _ in 0..700 {
        receiver.next().await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let metrics = testkit::http::get(nodes[1].api, "/metrics").await.text();
    assert!(metrics.contains("cluster_node_app_events_left_out_total 0\n"), "{metrics}");
}

/// A size that does not divide the limit of 16 MiB of unanswered messages.
const ODD: usize = 70_001;

#[tokio::test(flavor = "multi_thread")]
async fn the_client_in_rust_waits_while_a_receiver_is_slow() {
    let plan = Plan::of(2).flags(&[
        "--max-message",
        "1MiB",
        "--window",
        "2MiB",
        "--app-patience",
        "60s",
        "--read-timeout",
        "60s",
    ]);
    let nodes = start(&plan, 2).await;
    let mut receiver = App::connect(&endpoint(&plan, 2), 10).await.unwrap();
    let sender = App::connect(&endpoint(&plan, 1), 0).await.unwrap().sender();
    let mut sending = tokio::spawn(async move {
        let mut answers = Vec::new();
        for _ in 0..600 {
            answers.push(sender.send(Target::Cluster, vec![b'x'; ODD]).await.unwrap());
        }
        for answer in answers {
            answer.await.unwrap();
        }
        let refused = sender.send(Target::Cluster, vec![0; (64 << 20) + 1]).await.unwrap_err();
        assert!(refused.to_string().contains("the limit is 64 MiB"), "{refused}");
    });
    loop {
        tokio::select! {
            sent = &mut sending => break sent.unwrap(),
            event = receiver.next() => drop(event.unwrap()),
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    drop(nodes);
}

#[tokio::test(flavor = "multi_thread")]
async fn applications_take_turns_while_a_window_is_full() {
    const COUNT: u64 = 2000;
    let plan = Plan::of(2).flags(&["--window-messages", "8"]);
    let _nodes = start(&plan, 2).await;
    let at = endpoint(&plan, 1);
    let apps = [App::connect(&at, 0).await.unwrap(), App::connect(&at, 0).await.unwrap()];
    let mut answers = [Vec::new(), Vec::new()];
    for _ in 0..COUNT {
        for (app, answers) in apps.iter().zip(&mut answers) {
            answers.push(app.sender().send(Target::Cluster, "x").await.unwrap());
        }
    }
    for mut answers in answers {
        let last = answers.pop().unwrap().await.unwrap().sequence;
        assert!(last > COUNT * 5 / 4, "one had all its messages taken before the other's: {last}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_client_tells_direct_messages_from_broadcasts() {
    let plan = Plan::of(2);
    let _nodes = start(&plan, 2).await;
    let sender = App::connect(&endpoint(&plan, 1), 0).await.unwrap();
    let mut receiver = App::connect(&endpoint(&plan, 2), 1000).await.unwrap();
    // Runs of each kind, some with a content type: they are combined or sent singly.
    let is_direct = |number: usize| number % 7 < 3;
    for number in 0..200 {
        let target = if is_direct(number) { Target::Node("n2".into()) } else { Target::Cluster };
        let payload = cluster::Payload::from("x");
        let payload = if number % 10 == 0 { payload.of_type("text/plain") } else { payload };
        drop(sender.sender().send(target, payload).await.unwrap());
    }
    let mut came = Vec::new();
    while came.len() < 200 {
        let event = tokio::time::timeout(testkit::scaled(SOON), receiver.next()).await.unwrap();
        if let Event::Message(message) = event.unwrap() {
            came.push(message.direct);
        }
    }
    assert_eq!(came, (0..200).map(is_direct).collect::<Vec<_>>());
}
