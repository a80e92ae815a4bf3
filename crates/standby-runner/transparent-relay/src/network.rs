//! The network namespace in which a service listens.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// A network namespace.
#[derive(Debug)]
pub(crate) enum Network {
    Own,
    Other { other: File, own: File },
}

impl Network {
    pub(crate) fn of_process(pid: i32) -> io::Result<Self> {
        Ok(Self::Other {
            other: File::open(format!("/proc/{pid}/ns/net"))?,
            own: File::open("/proc/thread-self/ns/net")?,
        })
    }

    /// Runs `work` with this thread in the namespace. Sockets and processes that it makes stay there.
    pub(crate) fn inside<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let Self::Other { other, own } = self else { return work() };

        enter(other)?;
        let result = work();
        // A thread that stayed there would open all later connections in the wrong network.
        enter(own).expect("a thread that could leave its namespace can return to it");
        result
    }
}

fn enter(namespace: &File) -> io::Result<()> {
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}
