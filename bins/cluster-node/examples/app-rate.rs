//! Measures throughput and latency from one application to two others:
//! `app-rate WAY BYTES COUNT RATE [ENDPOINT ENDPOINT ENDPOINT]`, where RATE is messages per second, or 0 for
//! flat out.
//!
//! | WAY | from the sender to each receiver |
//! | --- | --- |
//! | `nodes` | through the `--app` ENDPOINTs of three cluster-nodes, the sender's first |
//! | `batches` | the same, and receivers get consecutive messages in batches |
//! | `relay` | the same hops with libzmq alone: ipc, CURVE over tcp, ipc; no numbering, resending or acks |
//! | `dealer-router` | one hop over tcp, unencrypted |
//! | `pub-sub` | the same; what does not fit is dropped |
//!
//! Prints messages per second at the slower receiver, the number of missing messages, and the 50th and 99th
//! percentile of latency in microseconds.

#![expect(clippy::print_stdout, clippy::unwrap_used, reason = "a measuring program")]

use std::thread;
use std::time::{Duration, Instant};

use zmq::{Context, CurveKeyPair, Message, Socket, SocketType};

/// Receive timeout in milliseconds, after which no more messages are expected.
const SILENCE: i32 = 2000;
/// A receiver's initial credit; later grants are half of it.
const CREDIT: usize = 2000;

type Sender = Box<dyn FnMut(&[u8])>;
type Receiver = Box<dyn FnMut() -> Option<u64> + Send>;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [way, bytes, count, target_rate, endpoints @ ..] = &args[..] else {
        panic!("see the head of the source")
    };
    let (bytes, count, target_rate): (usize, usize, f64) =
        (bytes.parse().unwrap(), count.parse().unwrap(), target_rate.parse().unwrap());
    let (mut send, receivers) = match &way[..] {
        "nodes" => nodes(endpoints, false),
        "batches" => nodes(endpoints, true),
        "relay" => relay(),
        "dealer-router" => one_hop(zmq::ROUTER, zmq::DEALER),
        "pub-sub" => one_hop(zmq::PUB, zmq::SUB),
        way => panic!("there is no way {way}"),
    };
    // Let subscriptions and handshakes finish.
    thread::sleep(Duration::from_millis(500));
    let start = Instant::now();
    let receiving = receivers.into_iter().map(|receive| thread::spawn(move || take(receive, count, start)));
    let receiving: Vec<_> = receiving.collect();
    let mut body = vec![b'x'; bytes.max(8)];
    for number in 0..count {
        if target_rate > 0.0 {
            let due = start + Duration::from_secs_f64(number as f64 / target_rate);
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        body[..8].copy_from_slice(&nanos(start).to_le_bytes());
        send(&body);
    }
    let taken: Vec<(Vec<u64>, Duration)> =
        receiving.into_iter().map(|thread| thread.join().unwrap()).collect();
    let rate =
        taken.iter().map(|(times, last)| times.len() as f64 / last.as_secs_f64()).fold(f64::MAX, f64::min);
    let mut times: Vec<u64> = taken.into_iter().flat_map(|(times, _)| times).collect();
    times.sort_unstable();
    let percentile =
        |part: usize| times.get(times.len() * part / 100).map_or(0.0, |nanos| *nanos as f64 / 1000.0);
    println!("{rate:.0} {} {:.1} {:.1}", 2 * count - times.len(), percentile(50), percentile(99));
}

fn nanos(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_nanos()).unwrap()
}

/// Returns the latency of each message, and when the last one arrived.
fn take(mut receive: Receiver, count: usize, start: Instant) -> (Vec<u64>, Duration) {
    let (mut times, mut last) = (Vec::with_capacity(count), Duration::from_nanos(1));
    while times.len() < count {
        let Some(sent) = receive() else { break };
        last = start.elapsed();
        times.push(nanos(start).saturating_sub(sent));
    }
    (times, last)
}

/// Applications of three nodes, using the protocol in docs/reference/cluster-node-app.md.
fn nodes(endpoints: &[String], in_batches: bool) -> (Sender, Vec<Receiver>) {
    let app = |endpoint: &str, hello: &[&str]| {
        let app = connected(zmq::DEALER, endpoint);
        app.send_multipart(hello, 0).unwrap();
        let welcome = app.recv_multipart(0).unwrap();
        (app, serde_json::from_slice::<serde_json::Value>(&welcome[1]).unwrap())
    };
    let [from, to @ ..] = endpoints else { panic!("nodes takes their three endpoints") };
    let (sender, welcome) = app(from, &["hello"]);
    let (most, mut unanswered) = (welcome["messages"].as_u64().unwrap(), 0);
    let send = move |body: &[u8]| {
        while unanswered == most || (unanswered % 256 == 0 && sender.poll(zmq::POLLIN, 0).unwrap() > 0) {
            let answer = sender.recv_multipart(0).unwrap();
            if answer[0] == b"sent" {
                let outcomes: Vec<serde_json::Value> = serde_json::from_slice(&answer[1]).unwrap();
                unanswered -= outcomes.iter().map(|outcome| outcome["count"].as_u64().unwrap()).sum::<u64>();
            }
        }
        sender.send("send", zmq::SNDMORE).unwrap();
        sender.send("*", zmq::SNDMORE).unwrap();
        sender.send(body, 0).unwrap();
        unanswered += 1;
    };
    let receivers = to.iter().map(|endpoint| {
        let credit = CREDIT.to_string();
        let hello = ["hello", &credit, "batches"];
        let (app, _) = app(endpoint, if in_batches { &hello } else { &hello[..2] });
        let (mut frame, mut taken) = (Message::new(), 0);
        Box::new(move || {
            if !frame.get_more() {
                let mut others = None;
                // Skip the kind, node and sequence frames that precede the payloads.
                loop {
                    app.recv(&mut frame, 0).ok()?;
                    if frame.starts_with(b"message") {
                        app.recv(&mut frame, 0).ok()?;
                        app.recv(&mut frame, 0).ok()?;
                        break;
                    }
                    while frame.get_more() {
                        app.recv(&mut frame, 0).ok()?;
                    }
                    // Pings keep arriving, so the socket's own timeout never fires.
                    if others.get_or_insert_with(Instant::now).elapsed().as_millis() > SILENCE as u128 {
                        return None;
                    }
                }
            }
            app.recv(&mut frame, 0).ok()?;
            taken += 1;
            if taken % (CREDIT / 2) == 0 {
                app.send_multipart(["credit", &(CREDIT / 2).to_string()], 0).unwrap();
            }
            Some(u64::from_le_bytes(frame[..8].try_into().unwrap()))
        }) as Receiver
    });
    (Box::new(send), receivers.collect())
}

/// Three relays, each with its own context, as separate processes would have.
fn relay() -> (Sender, Vec<Receiver>) {
    let (links, receivers): (Vec<_>, Vec<_>) = (0..2)
        .map(|number| {
            let keys = CurveKeyPair::new().unwrap();
            let link = socket(zmq::PULL);
            link.set_curve_server(true).unwrap();
            link.set_curve_secretkey(&keys.secret_key).unwrap();
            let address = bound(&link, "tcp://127.0.0.1:*");
            let out = socket(zmq::PUSH);
            let app = connected(zmq::PULL, &bound(&out, &local(number)));
            thread::spawn(move || forward(&link, &[out]));
            ((address, keys.public_key), received(app))
        })
        .unzip();
    let own = CurveKeyPair::new().unwrap();
    let links = links.into_iter().map(|(address, key)| {
        let link = socket(zmq::PUSH);
        link.set_curve_serverkey(&key).unwrap();
        link.set_curve_publickey(&own.public_key).unwrap();
        link.set_curve_secretkey(&own.secret_key).unwrap();
        link.connect(&address).unwrap();
        link
    });
    let (entry, links) = (socket(zmq::PULL), links.collect::<Vec<_>>());
    let app = connected(zmq::PUSH, &bound(&entry, &local(2)));
    thread::spawn(move || forward(&entry, &links));
    (Box::new(move |body| app.send(body, 0).unwrap()), receivers)
}

/// An abstract socket address, which leaves no file behind.
fn local(number: u32) -> String {
    format!("ipc://@app-rate-{}-{number}", std::process::id())
}

/// Forwards messages until the receive times out.
fn forward(from: &Socket, to: &[Socket]) {
    let mut message = Message::new();
    while from.recv(&mut message, 0).is_ok() {
        to.iter().for_each(|socket| socket.send(&message[..], 0).unwrap());
    }
}

/// From one socket to two that connect to it.
fn one_hop(from: SocketType, to: SocketType) -> (Sender, Vec<Receiver>) {
    let sender = socket(from);
    let address = bound(&sender, "tcp://127.0.0.1:*");
    let mut names = Vec::new();
    let receivers = ["one", "two"].map(|name| {
        let receiver = socket(to);
        receiver.set_identity(name.as_bytes()).unwrap();
        if to == zmq::SUB {
            receiver.set_subscribe(b"").unwrap();
        }
        receiver.connect(&address).unwrap();
        if to == zmq::DEALER {
            receiver.send("", 0).unwrap();
            names.push(sender.recv_multipart(0).unwrap().swap_remove(0));
        }
        received(receiver)
    });
    if from == zmq::ROUTER {
        // Block instead of dropping when full, as the other socket types do.
        sender.set_router_mandatory(true).unwrap();
    }
    let send = move |body: &[u8]| {
        if names.is_empty() {
            return sender.send(body, 0).unwrap();
        }
        for name in &names {
            sender.send(name, zmq::SNDMORE).unwrap();
            sender.send(body, 0).unwrap();
        }
    };
    (Box::new(send), receivers.into())
}

fn received(socket: Socket) -> Receiver {
    Box::new(move || {
        let mut message = Message::new();
        socket.recv(&mut message, 0).ok()?;
        Some(u64::from_le_bytes(message[..8].try_into().unwrap()))
    })
}

fn socket(kind: SocketType) -> Socket {
    let socket = Context::new().socket(kind).unwrap();
    socket.set_linger(0).unwrap();
    if ![zmq::PUSH, zmq::PUB].contains(&kind) {
        socket.set_rcvtimeo(SILENCE).unwrap();
    }
    socket
}

fn connected(kind: SocketType, endpoint: &str) -> Socket {
    let socket = socket(kind);
    socket.connect(endpoint).unwrap();
    socket
}

fn bound(socket: &Socket, endpoint: &str) -> String {
    socket.bind(endpoint).unwrap();
    socket.get_last_endpoint().unwrap().unwrap()
}
