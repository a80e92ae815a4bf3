//! Requests and responses pass through unchanged, also with clients and nodes that use unusual HTTP.

use std::net::SocketAddr;
use std::time::Duration;

use testkit::Raw;
use testkit::http::ask;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::Flags;
use crate::plain_node::{OK, PlainNode};

#[tokio::test]
async fn targets_and_names_of_fields_keep_their_bytes() {
    let node = PlainNode::start().await;
    let proxy = Flags::new().node(node.addr).start().await;
    let odd = r#"/find?q={"a":["<b>",`c`|"\d^"]}&é#x"#;
    let mut raw = Raw::connect(proxy.addr).await;
    for (method, length) in [("GET", ""), ("PUT", "Content-Length: 0\r\n")] {
        raw.send(format!("{method} {odd} HTTP/1.1\r\nHost: h\r\nX-OddCase: 1\r\n{length}\r\n")).await;
        assert_eq!(raw.answer().await.unwrap().status, 200, "{method}");
    }
    assert_eq!(node.lines("/find"), [format!("GET {odd} HTTP/1.1"), format!("PUT {odd} HTTP/1.1")]);
    assert_eq!(node.lines("OddCase"), ["X-OddCase: 1", "X-OddCase: 1"]);
}

#[tokio::test]
async fn a_write_whose_target_is_a_whole_url_reaches_every_node() {
    let nodes = [PlainNode::start().await, PlainNode::start().await];
    let dir = testkit::TempDir::new();
    let rule = "[[updates.match]]\nmethod = \"GET\"\npath = \"/counter/increment\"\n";
    let file = dir.write("spawn.toml", rule);
    let flags = ["--config", file.to_str().unwrap()];
    let proxy = Flags::new().node(nodes[0].addr).node(nodes[1].addr).and(&flags).start_in(dir).await;
    assert_eq!(ask("GET", "http://shop/counter/increment").of(proxy.addr).await.status, 200);
    proxy.caught_up().await;
    for node in &nodes {
        assert_eq!(node.lines("/counter"), ["GET /counter/increment HTTP/1.1"]);
    }
}

#[tokio::test]
async fn half_closed_client_gets_its_answer() {
    let node = PlainNode::start().await;
    let proxy = Flags::new().node(node.addr).start().await;
    for request in ["GET / HTTP/1.0\r\n\r\n", "PUT /x HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx"] {
        let mut raw = Raw::connect(proxy.addr).await;
        raw.send(request).await;
        raw.finish().await;
        assert_eq!(raw.answer().await.unwrap().text(), "ok", "{request}");
        assert!(raw.closed().await);
    }
}

#[tokio::test]
async fn http10_client_gets_a_reset_only_if_its_answer_breaks_off() {
    let node = PlainNode::answering(Duration::ZERO, |_, head| {
        let end = if head.contains("/cut") { "not a chunk\r\n" } else { "0\r\n\r\n" };
        Some(format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n{end}"))
    })
    .await;
    let proxy = Flags::new().node(node.addr).start().await;
    for (target, in_order) in [("/whole", true), ("/cut", false)] {
        let mut raw = Raw::connect(proxy.addr).await;
        raw.send(format!("GET {target} HTTP/1.0\r\n\r\n")).await;
        assert_eq!(raw.closed().await, in_order, "{target}");
    }
}

#[tokio::test]
async fn reason_phrase_and_odd_fields_of_answers_pass_for_reads_writes_and_replays() {
    let answer = "HTTP/1.1 400 File exists\r\nX-Name: a\u{1}b\r\nContent-Length: 0\r\n\r\n";
    let node = PlainNode::answering(Duration::ZERO, move |_, _| Some(answer.into())).await;
    let proxy = Flags::new().node(node.addr).start().await;
    let mut raw = Raw::connect(proxy.addr).await;
    for method in ["GET", "POST", "POST"] {
        raw.send(format!("{method} /a HTTP/1.1\r\nHost: h\r\nIdempotency-Key: k\r\n\r\n")).await;
        let head = String::from_utf8(raw.read_until(b"\r\n\r\n").await.unwrap()).unwrap();
        assert!(head.starts_with("HTTP/1.1 400 File exists\r\nX-Name: a b\r\n"), "{head}");
        assert!(!head.contains("spawn-reason"), "{head}");
    }
}

#[tokio::test]
async fn health_check_reads_its_answer_and_closes_in_order() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _proxy = Flags::new().node(listener.local_addr().unwrap()).start().await;
    for status in [200, 503] {
        let (mut check, _) = listener.accept().await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(check.read_u8().await.unwrap());
        }
        let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: 500000\r\n\r\n{}", "x".repeat(500_000));
        check.write_all(answer.as_bytes()).await.unwrap();
        assert_eq!(check.read(&mut [0]).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn connection_with_a_login_serves_only_the_next_step_of_that_client() {
    // Each answer says how many requests its connection has had before.
    let node = PlainNode::answering(Duration::ZERO, |before, head| {
        let status = if head.contains("NTLM first") { 401 } else { 200 };
        Some(format!("HTTP/1.1 {status} X\r\nContent-Length: 1\r\n\r\n{before}"))
    })
    .await;
    let proxy = Flags::new().node(node.addr).and(&["--workers", "1"]).start().await;
    let mut ann = Raw::connect(proxy.addr).await;
    let mut log_in = async |method: &str, step: &str| {
        ann.send(format!("{method} /mail HTTP/1.1\r\nHost: h\r\nAuthorization: {step}\r\n\r\n")).await;
        ann.answer().await.unwrap().text()
    };
    assert_eq!(log_in("GET", "NTLM first").await, "0");
    assert_eq!(proxy.get("/mail").await.text(), "0", "a stranger gets another connection");
    assert_eq!(log_in("GET", "NTLM second").await, "1", "the login continues on its own");
    assert_eq!(log_in("GET", "negotiate x").await, "0", "which is closed afterwards");
    assert_eq!(log_in("POST", "Negotiate x").await, "0");
    for before in ["1", "2"] {
        assert_eq!(proxy.get("/mail").await.text(), before, "the pool has only the stranger's connection");
    }
}

#[tokio::test]
async fn max_forwards_is_counted_down_and_ends_here_at_0() {
    let node = PlainNode::start().await;
    let proxy = Flags::new().node(node.addr).start().await;
    let send = async |method: &str, left: u32| {
        let request = ask(method, "/far").header("Max-Forwards", left).header("Cookie", "a=1");
        request.of(proxy.addr).await
    };
    assert_eq!(send("OPTIONS", 3).await.text(), "ok");
    assert_eq!(node.lines("/far"), ["OPTIONS /far HTTP/1.1"]);
    assert_eq!(node.lines("orwards"), ["max-forwards: 2"]);
    assert_eq!((send("OPTIONS", 0).await.status, send("OPTIONS", 0).await.text()), (200, String::new()));
    let traced = send("TRACE", 0).await.text();
    assert!(traced.starts_with("TRACE /far HTTP/1.1\r\n") && !traced.contains("a=1"), "{traced}");
    assert_eq!(node.lines("/far").len(), 1);
}

#[tokio::test]
async fn a_connection_that_the_only_node_closes_costs_no_read() {
    let node = PlainNode::answering(Duration::ZERO, |number, _| (number == 0).then(|| OK.into())).await;
    let proxy = Flags::new().node(node.addr).start().await;
    for _ in 0..5 {
        assert_eq!(proxy.get("/kept").await.text(), "ok");
    }
    assert_eq!(node.lines("/kept").len(), 5, "each was answered once");
}

#[tokio::test]
async fn an_answer_with_many_fields_is_passed_on_and_its_write_made_once() {
    let fields: String = (0..250).map(|field| format!("X-{field}: v\r\n")).collect();
    let many = format!("HTTP/1.1 200 OK\r\n{fields}Content-Length: 2\r\n\r\nok");
    let node = PlainNode::answering(Duration::ZERO, move |_, _| Some(many.clone())).await;
    let proxy = Flags::new().node(node.addr).start().await;
    let answer = ask("POST", "/many-fields").body("x").of(proxy.addr).await;
    let passed = answer.headers.iter().filter(|(name, _)| name.to_ascii_lowercase().starts_with("x-"));
    assert_eq!((answer.status, passed.count()), (200, 250));
    assert_eq!(node.lines("POST ").len(), 1);
}

#[tokio::test]
async fn a_write_is_answered_whole_whatever_length_stands_beside_the_chunks() {
    let (length, body) = (70_000, "x".repeat(70_000));
    let answer = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: 100\r\nTransfer-Encoding: chunked\r\n\r\n{length:x}\r\n{body}\r\n0\r\n\r\n"
    );
    let node = PlainNode::answering(Duration::ZERO, move |_, _| Some(answer.clone())).await;
    let proxy = Flags::new().node(node.addr).start().await;
    assert_eq!(proxy.put("/x", "").await.body.len(), length);
}

/// A request with one chunk of `size` bytes, one legitimate trailer and several forbidden ones.
fn with_trailers(method: &str, size: usize) -> String {
    format!(
        "{method} /{size} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nTrailer: X-Own\r\nSpawn-Trailer: X-Forged: 1\r\n\
         Idempotency-Key: k\r\nTransfer-Encoding: chunked\r\n\r\n{size:x}\r\n{}\r\n\
         0\r\nSpawn-Term: 9\r\nX-Own: 1\r\nX-Forwarded-For: forged\r\nHost: forged\r\n\r\n",
        "x".repeat(size)
    )
}

async fn whole_answer(proxy: SocketAddr, request: String) -> String {
    let mut raw = Raw::connect(proxy).await;
    raw.send(request).await;
    String::from_utf8(raw.read_to_end().await).unwrap()
}

/// A node that waits for a request's last chunk, then answers with `size` bytes and trailers.
async fn node_with_trailers(size: usize) -> PlainNode {
    let answer = format!(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{size:x}\r\n{}\r\n0\r\nX-Sum: 7\r\nContent-Length: 9\r\n\r\n",
        "y".repeat(size)
    );
    let answer =
        move |_, head: &str| Some(if head.contains("chunked") { String::new() } else { answer.clone() });
    PlainNode::answering(Duration::ZERO, answer).await
}

#[tokio::test]
async fn trailers_pass_both_ways_without_fields_of_the_proxy() {
    for size in [9, 100_000] {
        let node = node_with_trailers(size).await;
        let proxy = Flags::new().node(node.addr).start().await;
        for method in ["GET", "PUT"] {
            let answer = whole_answer(proxy.addr, with_trailers(method, size)).await;
            assert!(answer.ends_with("y\r\n0\r\nx-sum: 7\r\n\r\n"), "{method} of {size} bytes: {answer}");
            assert!(!answer.contains("spawn-trailer"), "{method} of {size} bytes: {answer}");
            let [.., head, body] = &node.requests()[..] else { panic!("no request came") };
            assert!(head.starts_with(method) && head.contains("\r\nTrailer: X-Own\r\n"), "{head}");
            assert!(!head.to_ascii_lowercase().contains("spawn-trailer"), "{head}");
            assert!(body.ends_with("x\r\n0\r\nx-own: 1\r\n\r\n"), "{method} of {size} bytes: {body}");
        }
    }
}

#[tokio::test]
async fn a_repeated_write_gets_the_trailers_of_its_stored_answer() {
    let node = node_with_trailers(9).await;
    let proxy = Flags::new().node(node.addr).start().await;
    whole_answer(proxy.addr, with_trailers("PUT", 9)).await;
    let again = whole_answer(proxy.addr, with_trailers("PUT", 9)).await;
    assert!(
        again.contains("idempotency-replayed") && again.ends_with("y\r\n0\r\nx-sum: 7\r\n\r\n"),
        "{again}"
    );
}

#[tokio::test]
async fn a_write_gets_the_interim_answers_of_one_node() {
    let mut flags = Flags::new();
    let mut nodes = Vec::new();
    for name in ["a", "b"] {
        let hints = format!("HTTP/1.1 103 Early Hints\r\nLink: </{name}>\r\n\r\n").repeat(2) + OK;
        let node = PlainNode::answering(Duration::ZERO, move |_, _| Some(hints.clone())).await;
        flags = flags.node(node.addr);
        nodes.push(node);
    }
    let proxy = flags.and(&["--ack", "all"]).start().await;
    let mut raw = Raw::connect(proxy.addr).await;
    raw.send("DELETE /x HTTP/1.1\r\nHost: h\r\n\r\n").await;
    let (first, second) = (raw.answer().await.unwrap(), raw.answer().await.unwrap());
    assert_eq!((first.status, second.status, &first.headers), (103, 103, &second.headers));
    assert_eq!(raw.answer().await.unwrap().status, 200);
}

#[tokio::test]
async fn an_answer_that_breaks_off_is_logged_with_its_cause() {
    let answer =
        format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n{}\r\n", "A: 1\r\n".repeat(65));
    let answer = move |_, head: &str| Some(if head.contains(" /x ") { answer.clone() } else { OK.into() });
    let node = PlainNode::answering(Duration::ZERO, answer).await;
    for method in ["GET", "DELETE"] {
        let mut proxy = Flags::new().node(node.addr).spawn().await;
        whole_answer(proxy.addr, format!("{method} /x HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"))
            .await;
        proxy.process.logs("more than 64 trailers").await;
    }
}
