//! Writes commands that can be pasted into a shell, and then reach the proxy that this call has reached.

use std::slice;

use daemon::settings::Loaded;
use proc_info::Process;
use terminal_text::{operand, word};

use crate::settings::API_CLIENT_FLAGS;
use crate::status_report::NodeCommand;

#[derive(Default)]
pub(super) struct Shell {
    /// The flags that locate the proxy, each with its value and quoted.
    flags: Vec<String>,
}

impl Shell {
    /// A variable may have been set for this call alone. But those of the first process are a container's own, which
    /// every command in it gets.
    pub(super) fn new(loaded: &Loaded) -> Self {
        let lasting = Process::Pid(1).environment();
        let repeated = loaded.flags_to_repeat(API_CLIENT_FLAGS, &lasting);

        Self { flags: repeated.into_iter().map(|(name, value)| flag(name, value)).collect() }
    }

    pub(super) fn status(&self) -> String {
        self.line("status", &[], None)
    }

    pub(super) fn node(&self, command: &NodeCommand) -> String {
        let of_one = |subcommand, node| self.line(subcommand, slice::from_ref(node), None);

        match command {
            NodeCommand::Replace { nodes, with } => {
                self.line("node replace", nodes, Some(flag("with", with)))
            }
            NodeCommand::Resend { node, .. } => of_one("node resend", node),
            NodeCommand::Retry { node } => of_one("node retry", node),
            NodeCommand::InSync { node } => of_one("node in-sync", node),
            NodeCommand::Activate { node } => of_one("node activate", node),
            NodeCommand::FinishClone { node } => of_one("node finish-clone", node),
            NodeCommand::CancelClone { node } => of_one("node cancel-clone", node),
            NodeCommand::Forget { node } => of_one("node forget", node),
        }
    }

    fn line(&self, subcommand: &str, nodes: &[String], own_flag: Option<String>) -> String {
        let flags = own_flag.into_iter().chain(self.flags.iter().cloned());
        let mut words = vec![format!("spawn-proxy {subcommand}")];

        // Such a name needs `--` before it, once, and no flag can follow that.
        if let Some(first_with_dash) = nodes.iter().position(|node| node.starts_with('-')) {
            words.extend(flags);
            words.extend(nodes[..=first_with_dash].iter().map(operand));
            words.extend(nodes[first_with_dash + 1..].iter().map(word));
        } else {
            words.extend(nodes.iter().map(word));
            words.extend(flags);
        }
        words.join(" ")
    }
}

fn flag(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("--{name}{separator}{}", word(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replace(nodes: &[&str], with: &str) -> String {
        let shell = Shell { flags: vec![flag("config", "my proxy.toml")] };
        let nodes = nodes.iter().map(ToString::to_string).collect();
        shell.node(&NodeCommand::Replace { nodes, with: with.to_owned() })
    }

    #[test]
    fn names_are_quoted() {
        assert_eq!(
            replace(&["[::1]:80", "b:80"], "c:80"),
            "spawn-proxy node replace '[::1]:80' b:80 --with c:80 --config 'my proxy.toml'"
        );
    }

    #[test]
    fn a_name_with_a_dash_is_no_flag() {
        assert_eq!(
            replace(&["a:80", "-b:80", "-c:80"], "-d:80"),
            "spawn-proxy node replace --with=-d:80 --config 'my proxy.toml' a:80 -- -b:80 -c:80"
        );
    }
}
