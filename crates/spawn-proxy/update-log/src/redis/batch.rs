//! The commands of one commit, which Redis applies in order, in one script. Pure.

use redis::Cmd;

/// Changes to keys, in order. Keys are given without the log's prefix.
#[derive(Debug, Default)]
pub(super) struct Batch {
    changes: Vec<Change>,
    bytes: usize,
}

#[derive(Debug)]
enum Change {
    Write { key: String, offset: u64, bytes: Vec<u8> },
    Other { command: &'static str, key: String, arguments: Vec<Vec<u8>> },
}

impl Batch {
    /// The number of bytes written to files.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Writes into a string. A write that continues the last change joins it, as the frames of a segment do.
    pub(super) fn write(&mut self, to: &str, at: u64, more: &[u8]) {
        self.bytes += more.len();
        match self.changes.last_mut() {
            Some(Change::Write { key, offset, bytes }) if key == to && *offset + bytes.len() as u64 == at => {
                bytes.extend_from_slice(more);
            }
            _ => self.changes.push(Change::Write { key: to.to_owned(), offset: at, bytes: more.to_vec() }),
        }
    }

    /// Adds any other command.
    pub(super) fn push(&mut self, command: &'static str, key: &str, arguments: &[&[u8]]) {
        let arguments = arguments.iter().map(|argument| argument.to_vec()).collect();
        self.changes.push(Change::Other { command, key: key.to_owned(), arguments });
    }

    /// Adds the changes to a call of `commit.lua`. Each has the number of its arguments, its command, its key, and
    /// the arguments.
    pub(super) fn encode(self, call: &mut Cmd) {
        for change in self.changes {
            match change {
                Change::Write { key, offset, bytes } => {
                    call.arg(2).arg("SETRANGE").arg(key).arg(offset).arg(bytes);
                }
                Change::Other { command, key, arguments } => {
                    call.arg(arguments.len()).arg(command).arg(key);
                    for argument in &arguments {
                        call.arg(&argument[..]);
                    }
                }
            }
        }
    }
}
