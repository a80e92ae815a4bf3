//! The commands that runners run in these tests: this program itself, with a role from its environment.

use std::fs::{File, OpenOptions};
use std::io::{BufRead, Write};
use std::time::Duration;

/// The command line that starts it.
pub(crate) fn words() -> Vec<String> {
    let exe = std::env::current_exe().unwrap().to_str().unwrap().to_owned();
    [exe.as_str(), "--exact", "role::child", "--nocapture"].map(str::to_owned).to_vec()
}

/// Does nothing when run as an ordinary test.
#[test]
fn child() {
    match std::env::var("ROLE").as_deref() {
        Ok("beat") => testkit::beats::beat(&variable("GONE_FENCING_TOKEN")),
        Ok("record") => record(),
        Ok("beat and record") => {
            std::thread::spawn(record);
            testkit::beats::beat(&variable("GONE_FENCING_TOKEN"));
        }
        _ => {}
    }
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

fn append(path: &str) -> File {
    OpenOptions::new().append(true).create(true).open(path).unwrap()
}

/// Appends each line of stdin to `RECORD` with the token and its number, then acknowledges it if `ACK` is
/// `child`. `DELAY_US` slows it down.
fn record() {
    let (token, delay) = (variable("GONE_FENCING_TOKEN"), variable("DELAY_US").parse().unwrap_or(0));
    let mut file = append(&variable("RECORD"));
    let mut acks = (variable("ACK") == "child").then(|| append("/proc/self/fd/3"));
    for (number, line) in (1..).zip(std::io::stdin().lock().lines()) {
        file.write_all(format!("{token} {number} {}\n", line.unwrap()).as_bytes()).unwrap();
        if let Some(acks) = &mut acks {
            acks.write_all(format!("ack {number}\n").as_bytes()).unwrap();
        }
        if delay > 0 {
            std::thread::sleep(Duration::from_micros(delay));
        }
    }
}
