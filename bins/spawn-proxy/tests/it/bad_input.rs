//! Malformed HTTP from clients and nodes gets a clear error and never allows request smuggling.

mod crowd;
mod limits;
mod nodes;

use testkit::{Raw, RecorderNode, eventually};

use crate::harness::{Flags, Proxy, SOON};
use crate::plain_node::PlainNode;

/// Requests that would be smuggled in if the proxy misread the framing of the one before.
const SMUGGLED: &str =
    "GET /smuggled HTTP/1.1\r\nHost: h\r\n\r\nPUT /smuggled HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n";

/// Starts a proxy in front of `node` and makes the node record headers.
fn before(node: &RecorderNode, flags: &[&str]) -> Flags {
    node.keep_headers();
    Flags::new().node(node.addr()).and(flags)
}

async fn proxy_before(node: &RecorderNode, flags: &[&str]) -> Proxy {
    before(node, flags).start().await
}

/// Sends `request` on a new connection and returns all statuses. Panics unless the proxy closes it.
async fn statuses(proxy: &Proxy, request: &[u8]) -> Vec<u16> {
    let mut raw = Raw::connect(proxy.addr).await;
    raw.send(request).await;
    let mut statuses = Vec::new();
    loop {
        match raw.answer().await {
            Ok(answer) => statuses.push(answer.status),
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                panic!("open after {statuses:?} to {:?}", String::from_utf8_lossy(request))
            }
            Err(_) => return statuses,
        }
    }
}

/// Sends each request followed by `SMUGGLED`. Asserts that the proxy answers with an `allowed` status or
/// closes the connection, and that nothing reaches the node.
async fn refused(requests: &[Vec<u8>], allowed: &[u16]) {
    let node = PlainNode::start().await;
    let proxy = Flags::new().node(node.addr).start().await;
    for request in requests {
        let shown = String::from_utf8_lossy(request).into_owned();
        let mut sent = request.clone();
        sent.extend_from_slice(SMUGGLED.as_bytes());
        let statuses = statuses(&proxy, &sent).await;
        let clear = statuses.iter().all(|status| allowed.contains(status));
        assert!(clear && statuses.len() <= 1, "{statuses:?} for {shown:?}");
    }
    only_checks(&node, &proxy).await;
}

/// Asserts that the node has received only health checks, after flushing anything still in flight.
async fn only_checks(node: &PlainNode, proxy: &Proxy) {
    assert_eq!(proxy.put("/last", "").await.status, 200);
    assert_eq!(proxy.get("/last").await.status, 200);
    proxy.caught_up().await;
    let lines: Vec<_> =
        node.requests().iter().filter_map(|head| head.lines().next().map(str::to_owned)).collect();
    assert_eq!(lines, ["PUT /last HTTP/1.1", "GET /last HTTP/1.1"]);
}

fn all<T: AsRef<[u8]>>(requests: impl IntoIterator<Item = T>) -> Vec<Vec<u8>> {
    requests.into_iter().map(|request| request.as_ref().to_vec()).collect()
}

#[tokio::test]
async fn malformed_request_lines() {
    let lines: &[&[u8]] = &[
        b"GET",
        b"GET /x",
        b"GET /x HTTP/2.0",
        b"GET /x HTTP/1.2",
        b"GET /x HTTP/1.1 more",
        b"GET /x http/1.1",
        b"GET /a b HTTP/1.1",
        b"GET /\0 HTTP/1.1",
        b"GET /\x01 HTTP/1.1",
        b"GET /x\r HTTP/1.1",
        b"GET x HTTP/1.1",
        b"GET * HTTP/1.1",
        b"PUT * HTTP/1.1",
        b"G(T /x HTTP/1.1",
        b"\0GET /x HTTP/1.1",
        b" GET /x HTTP/1.1",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
    ];
    let requests = lines.iter().map(|line| [line, &b"\r\nHost: h\r\n\r\n"[..]].concat());
    refused(&all(requests), &[400]).await;
    let preface = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..]];
    refused(&all(preface), &[400, 501]).await;
}

#[tokio::test]
async fn malformed_header_fields() {
    let fields: &[&[u8]] = &[
        b"Bad Name: x",
        b"Name : x",
        b"Content-Length : 5",
        b": nameless",
        b"nothing",
        b"X: a\0b",
        b"X: a\rb",
        b"X: a\r\n folded",
        b"X: a\r\n\tContent-Length: 5",
        b"Nam\xe9: x",
        b"X\0: x",
    ];
    let requests =
        fields.iter().map(|field| [b"GET /x HTTP/1.1\r\nHost: h\r\n", *field, b"\r\n\r\n"].concat());
    refused(&all(requests), &[400]).await;
    refused(&all(["GET /x HTTP/1.1\r\n Early: x\r\nHost: h\r\n\r\n"]), &[400]).await;
}

#[tokio::test]
async fn exactly_one_valid_host_is_required() {
    let heads = [
        "",
        "Host: a\r\nHost: b\r\n",
        "Host: a\r\nHost: a\r\n",
        "Host: a b\r\n",
        "Host: a/b\r\n",
        "Host: a,b\r\n",
        "Host: user@a\r\n",
        "Host: a:b\r\n",
        "Host: a:99999\r\n",
        "Host: [::1\r\n",
    ];
    let requests = heads.iter().flat_map(|head| {
        [
            format!("GET /x HTTP/1.1\r\n{head}\r\n"),
            format!("PUT /x HTTP/1.1\r\n{head}Content-Length: 0\r\n\r\n"),
        ]
    });
    refused(&all(requests), &[400]).await;
    refused(&all(["GET http://h/x HTTP/1.1\r\n\r\n"]), &[400]).await;
    let node = RecorderNode::start("n");
    let proxy = proxy_before(&node, &[]).await;
    for host in ["", "h", "h:80", "[::1]:80", "127.0.0.1", "a_b.example:", "xn--e.example"] {
        let mut raw = Raw::connect(proxy.addr).await;
        raw.send(format!("GET /x HTTP/1.1\r\nHost: {host}\r\n\r\n")).await;
        assert_eq!(raw.answer().await.unwrap().status, 200, "{host:?}");
    }
    let mut raw = Raw::connect(proxy.addr).await;
    raw.send("GET /old HTTP/1.0\r\n\r\n").await;
    assert_eq!(raw.answer().await.unwrap().status, 200, "HTTP/1.0 asks for no Host");
}

/// RFC 9112, 2.2: header lines may end in a bare LF. Nodes get CRLF, and the same number of requests.
#[tokio::test]
async fn heads_with_bare_line_feeds() {
    let after = "GET /after HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    for head in [
        "GET /x HTTP/1.1\nHost: h\n\n",
        "GET /x HTTP/1.1\r\nHost: h\r\nX: a\n\r\n",
        "PUT /x HTTP/1.1\r\nHost: h\r\nX: a\nContent-Length: 0\r\n\n",
        "PUT /x HTTP/1.1\nTransfer-Encoding: chunked\nHost: h\n\n0\r\n\r\n",
    ] {
        let node = PlainNode::start().await;
        let proxy = Flags::new().node(node.addr).start().await;
        assert_eq!(statuses(&proxy, format!("{head}{after}").as_bytes()).await, [200, 200], "{head:?}");
        let requests = node.requests();
        assert_eq!(requests.len(), 2, "{head:?}: {requests:?}");
        assert!(!requests.concat().replace("\r\n", "").contains('\n'), "{head:?}: {requests:?}");
    }
}

#[tokio::test]
async fn an_answer_before_the_whole_body_makes_no_request_of_the_rest() {
    let node = PlainNode::start().await;
    let proxy = Flags::new().node(node.addr).and(&["--workers", "1"]).start().await;
    let mut raw = Raw::connect(proxy.addr).await;
    raw.send("GET /early HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\n").await;
    raw.send(vec![b'x'; 90_000]).await;
    assert_eq!(raw.answer().await.unwrap().status, 200);
    // If the upstream connection were reused, this request would follow the partial body.
    assert_eq!(proxy.get("/next").await.status, 200);
    assert_eq!(node.lines("/next"), ["GET /next HTTP/1.1"]);
    raw.send("x".repeat(10_000) + SMUGGLED).await;
    assert_eq!(raw.read_to_end().await, b"");
    proxy.caught_up().await;
    assert!(node.lines("/smuggled").is_empty());
}

#[tokio::test]
async fn lengths_that_can_be_read_in_two_ways() {
    let lengths = [
        "Content-Length: 5\r\nContent-Length: 6\r\n",
        "Content-Length: 5, 6\r\n",
        "Content-Length: +5\r\n",
        "Content-Length: -5\r\n",
        "Content-Length: 0x5\r\n",
        "Content-Length: 5 5\r\n",
        "Content-Length: 5;\r\n",
        "Content-Length:\r\n",
        "Content-Length: 99999999999999999999\r\n",
        "Content-Length: 18446744073709551615\r\n",
    ];
    let requests = lengths.iter().flat_map(|length| {
        ["GET", "PUT"].map(|method| format!("{method} /x HTTP/1.1\r\nHost: h\r\n{length}\r\nhello"))
    });
    // A huge length may be rejected as too large rather than as malformed.
    refused(&all(requests), &[400, 413, 431]).await;
}

#[tokio::test]
async fn codings_that_are_not_just_chunked() {
    let codings = [
        "Transfer-Encoding: chunked, identity\r\n",
        "Transfer-Encoding: identity\r\n",
        "Transfer-Encoding: xchunked\r\n",
        "Transfer-Encoding: chunkedx\r\n",
        "Transfer-Encoding: \"chunked\"\r\n",
        "Transfer-Encoding: gzip, chunked\r\n",
        "Transfer-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: chunked, chunked\r\n",
        "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n",
        "Transfer-Encoding : chunked\r\n",
        "Transfer-Encoding: \x0bchunked\r\n",
        "Transfer-Encoding:\r\n",
        "Transfer-Encoding: identity\r\nContent-Length: 5\r\n",
    ];
    let requests = codings.iter().flat_map(|coding| {
        ["GET", "PUT"]
            .map(|method| format!("{method} /x HTTP/1.1\r\nHost: h\r\n{coding}\r\n5\r\nhello\r\n0\r\n\r\n"))
    });
    refused(&all(requests), &[400, 501]).await;
    refused(&all(["PUT /x HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"]), &[400]).await;
}

#[tokio::test]
async fn malformed_chunks() {
    let long = format!("5;{}\r\nhello\r\n0\r\n\r\n", "x".repeat(20_000));
    let chunks = [
        "FFFFFFFFFFFFFFFFF\r\nhello",
        "10000000000000005\r\nhello\r\n0\r\n\r\n",
        "-5\r\nhello\r\n0\r\n\r\n",
        "+5\r\nhello\r\n0\r\n\r\n",
        "0x5\r\nhello\r\n0\r\n\r\n",
        "\r\nhello\r\n0\r\n\r\n",
        "5\nhello\r\n0\r\n\r\n",
        "5\r\nhelloworld\r\n0\r\n\r\n",
        "5\r\nhello0\r\n\r\n",
        "5;a=\"\nb\"\r\nhello\r\n0\r\n\r\n",
        "5 5\r\nhello\r\n0\r\n\r\n",
        "g\r\nhello\r\n0\r\n\r\n",
        "0\r\nBad Trailer\r\n\r\n",
        &long,
    ];
    let requests = chunks.iter().flat_map(|chunks| {
        let head =
            |method| format!("{method} /x HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}");
        ["GET", "PUT"].map(head)
    });
    refused(&all(requests), &[400]).await;
}

/// RFC 9112, 6.3: `Transfer-Encoding` wins and the connection closes after the response, so the bytes that
/// `Content-Length` would leave over are never parsed.
#[tokio::test]
async fn a_length_beside_chunks_makes_one_request_and_ends_the_connection() {
    let body = "5\r\nhello\r\n0\r\n\r\n";
    for (number, framing) in [
        "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n",
        "Content-Length: 500\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: chunked\r\nContent-Length: 0\r\n",
        "Transfer-Encoding: chunked\r\nContent-Length: 5\r\nContent-Length: 6\r\n",
        "Transfer-Encoding: chunked\r\nContent-Length: nonsense\r\n",
    ]
    .into_iter()
    .enumerate()
    {
        for method in ["GET", "PUT"] {
            let node = RecorderNode::start("n");
            let proxy = proxy_before(&node, &[]).await;
            let request = format!("{method} /x HTTP/1.1\r\nHost: h\r\n{framing}\r\n{body}{SMUGGLED}");
            let statuses = statuses(&proxy, request.as_bytes()).await;
            assert!(statuses == [200] || statuses == [400], "{statuses:?} for {framing:?}");
            let received = eventually("the request to be recorded", SOON, async || {
                let mut received = node.entries();
                received.extend(node.read_entries().into_iter().filter(|entry| entry.target != "/"));
                (statuses == [400] || !received.is_empty()).then_some(received)
            })
            .await;
            proxy.caught_up().await;
            let expected = usize::from(statuses == [200]);
            assert_eq!(received.len(), expected, "case {number}: {received:?}");
            assert!(
                received.iter().all(|entry| entry.target == "/x" && entry.length == 5),
                "case {number}: {received:?}"
            );
            let framings = |entry: &testkit::Entry| {
                let of =
                    |name| entry.headers.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name)).count();
                of("content-length") + of("transfer-encoding")
            };
            assert!(received.iter().all(|entry| framings(entry) == 1), "case {number}: {received:?}");
        }
    }
}
