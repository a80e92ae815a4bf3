//! Detects a hangup of the controlling terminal.

use proc_info::Process;

/// Whether this process was started in the foreground of a terminal.
#[derive(Clone, Copy, Debug)]
pub struct Foreground(bool);

/// The terminal of this process, from `/proc/self/stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Terminal {
    exists: bool,
    in_foreground: bool,
}

impl Terminal {
    fn now() -> Option<Self> {
        let stat = Process::Own.stat()?;
        Some(Self { exists: stat.tty_nr != 0, in_foreground: stat.pgrp == stat.tpgid })
    }
}

impl Foreground {
    /// Reads the current state.
    pub fn now() -> Self {
        Self(Terminal::now().is_some_and(|terminal| terminal.exists && terminal.in_foreground))
    }

    /// Whether the terminal was closed. SIGHUP then means exit instead of reload, as for any foreground
    /// command.
    pub fn is_closed(self) -> bool {
        self.0 && Terminal::now().is_some_and(|terminal| !terminal.exists)
    }
}
