//! Runs the checks in `fuzz/` as ordinary tests.

use std::path::Path;

#[path = "../../fuzz/checks.rs"]
mod checks;

const PIECES: [&[u8]; 16] = [
    b"%",
    b"&",
    b"=",
    b";",
    b"+",
    b"\"",
    b"\\u",
    b"\\ud800",
    b"{",
    b"[",
    b",",
    b"\n",
    b"--b",
    b"\xff",
    b"99999999999999999999",
    b"[[Services]]\n",
];

fn run(name: &str, check: fn(&[u8])) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(name);
    testkit::fuzz(&corpus, &PIECES, check);
}

#[test]
fn any_arguments() {
    run("arguments", checks::arguments);
}

#[test]
fn any_batch() {
    run("batch", checks::batch);
}

#[test]
fn any_services() {
    run("services", checks::services);
}
