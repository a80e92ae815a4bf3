//! Detects a hangup of the controlling terminal.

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
    /// The process name in the second field can contain anything, so fields are counted from its last closing
    /// parenthesis.
    fn of(stat: &str) -> Option<Self> {
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().take(6).collect();
        let [_state, _parent, group, _session, terminal, foreground] = fields[..] else { return None };
        Some(Self { exists: terminal != "0", in_foreground: group == foreground })
    }

    fn now() -> Option<Self> {
        Self::of(&std::fs::read_to_string("/proc/self/stat").ok()?)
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

#[cfg(test)]
mod tests {
    use super::Terminal;

    #[test]
    fn terminal_and_foreground_are_read() {
        let of = |fields: &str| {
            let terminal = Terminal::of(&format!("42 (a) b) S 7 {fields} 4194304 93")).unwrap();
            (terminal.exists, terminal.in_foreground)
        };
        assert_eq!(of("42 40 34816 42"), (true, true));
        assert_eq!(of("42 40 34816 41"), (true, false));
        assert_eq!(of("42 42 0 -1"), (false, false));
        assert_eq!(Terminal::of("42 (a"), None);
    }
}
