//! Finds a Python interpreter for interoperability tests.

use std::process::{Command, Stdio};

/// A Python with pyzmq: the first in PATH, or else the system's, for which Debian packages it. Panics if
/// neither has it.
pub fn python_with_zmq() -> &'static str {
    crate::needs::extra("pyzmq");
    let has_zmq = |python: &&str| {
        let status = Command::new(python).args(["-c", "import zmq"]).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    };
    let found = ["python3", "/usr/bin/python3"].into_iter().find(has_zmq);
    found.expect("a python3 with pyzmq (Debian: python3-zmq), which scripts/test --all installs")
}
