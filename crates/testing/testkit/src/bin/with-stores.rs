//! `with-stores [--only-redis] COMMAND...`: runs a command beside one server of each store, for its tests to share.

use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode};

use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;
use testkit::{Server, Store};

#[expect(clippy::print_stderr, reason = "a test program says on stderr why it cannot start")]
fn main() -> ExitCode {
    let mut words = std::env::args_os().skip(1).peekable();
    let only_redis = words.next_if(|word| word == "--only-redis").is_some();
    let stores: &[Store] = if only_redis { &[Store::Redis] } else { &Store::ALL };
    let Some(program) = words.next().filter(|word| !word.as_encoded_bytes().starts_with(b"-")) else {
        eprintln!("usage: with-stores [--only-redis] COMMAND...");
        return ExitCode::from(2);
    };
    // With handlers, this process outlives the command and cleans up.
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM]).expect("signals can be caught");
    let mut servers = start_all(stores);
    if signals.pending().next().is_some() {
        return ExitCode::FAILURE;
    }
    let addresses = servers.iter().map(|(store, server)| (store.variable(), server.addr().to_string()));
    let mut child = match Command::new(&program).args(words).envs(addresses).spawn() {
        Ok(child) => child,
        Err(error) => {
            eprintln!("with-stores: cannot run {}: {error}", program.display());
            return ExitCode::from(127);
        }
    };
    let pid = Pid::from_child(&child);
    let handle = signals.handle();
    let signalled = std::thread::spawn(move || {
        let mut signalled = false;
        for signal in signals.forever() {
            signalled = true;
            // A terminal sends the others to the command itself, and to the servers.
            if signal == SIGTERM {
                let _ = kill_process(pid, Signal::TERM);
            }
        }
        signalled
    });
    let status = child.wait().expect("an own child can be waited for");
    handle.close();
    if !signalled.join().unwrap_or(true) {
        for (store, server) in &mut servers {
            if let Some(ended) = server.process().exit_status() {
                eprintln!("with-stores: the shared {store:?} ended early: {ended}");
                eprintln!("{}", server.process().log().join("\n"));
            }
        }
    }
    // As a shell reports it.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Leaves out a server that is not installed: only the tests that need it should fail.
fn start_all(stores: &[Store]) -> Vec<(Store, Box<dyn Server>)> {
    let start = |&store: &Store| {
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            (store, runtime.expect("a runtime can be made").block_on(store.start()))
        })
    };
    let starting: Vec<_> = stores.iter().map(start).collect();
    starting.into_iter().filter_map(|thread| thread.join().ok()).collect()
}
