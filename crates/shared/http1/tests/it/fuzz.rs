//! Runs the checks in `fuzz/` as ordinary tests.

use std::path::Path;

#[path = "../../fuzz/checks.rs"]
mod checks;

const PIECES: [&[u8]; 20] = [
    b"\r\n",
    b"\r\n\r\n",
    b"\n",
    b"\r",
    b" ",
    b"\t",
    b":",
    b";",
    b",",
    b"0\r\n\r\n",
    b"3\r\nabc\r\n",
    b"\xff",
    b"\0",
    b"HTTP/1.0",
    b"GET / HTTP/1.1\r\n\r\n",
    b"HTTP/1.1 103 Early Hints\r\n\r\n",
    b"Content-Length: 3\r\n",
    b"Transfer-Encoding: chunked\r\n",
    b"Connection: close\r\n",
    b"Expect: 100-continue\r\n",
];

fn run(name: &str, check: fn(&[u8])) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(name);
    testkit::fuzz(&corpus, &PIECES, check);
}

#[test]
fn any_requests() {
    run("requests", checks::requests);
}

#[test]
fn any_answers() {
    run("answers", checks::answers);
}
