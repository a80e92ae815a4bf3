//! Packs the result of a call for the kernel.

use std::io;
use std::time::Duration;

use fuser::{
    Errno, FileAttr, Generation, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry, ReplyWrite, ReplyXattr,
};

/// Nothing else writes to the directory, so what the kernel has cached stays right.
pub(super) const CACHED: Duration = Duration::from_secs(24 * 3600);

pub(super) trait Reply<T>: Send + Sync + 'static {
    fn send(self, result: io::Result<T>);
}

impl Reply<()> for ReplyEmpty {
    fn send(self, result: io::Result<()>) {
        match result {
            Ok(()) => self.ok(),
            Err(error) => self.error(error.into()),
        }
    }
}

impl Reply<FileAttr> for ReplyEntry {
    fn send(self, result: io::Result<FileAttr>) {
        match result {
            Ok(found) => self.entry(&CACHED, &found, Generation(0)),
            Err(error) => self.error(error.into()),
        }
    }
}

impl Reply<FileAttr> for ReplyAttr {
    fn send(self, result: io::Result<FileAttr>) {
        match result {
            Ok(found) => self.attr(&CACHED, &found),
            Err(error) => self.error(error.into()),
        }
    }
}

impl Reply<Vec<u8>> for ReplyData {
    fn send(self, result: io::Result<Vec<u8>>) {
        match result {
            Ok(bytes) => self.data(&bytes),
            Err(error) => self.error(error.into()),
        }
    }
}

impl Reply<usize> for ReplyWrite {
    fn send(self, result: io::Result<usize>) {
        match result {
            Ok(length) => self.written(length as u32),
            Err(error) => self.error(error.into()),
        }
    }
}

pub(super) fn xattr(reply: ReplyXattr, room: u32, result: io::Result<Vec<u8>>) {
    match result {
        Ok(bytes) if room == 0 => reply.size(bytes.len() as u32),
        Ok(bytes) if bytes.len() > room as usize => reply.error(Errno::ERANGE),
        Ok(bytes) => reply.data(&bytes),
        Err(error) => reply.error(error.into()),
    }
}
