//! Pages that were written through a mapping have reached the copy when a write-back returns.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use crate::rig::Primary;

/// So large that the mount is still at work if the write-back does not wait for it.
const SIZE: usize = 1 << 20;

/// Runs each line of its input. It closes each descriptor at once, since closing it later would write the pages back.
const SERVICE: &str = "import ctypes, os, sys
from mmap import MAP_SHARED, PROT_READ, PROT_WRITE
libc, size = ctypes.CDLL(None), int(sys.argv[1])
libc.mmap.restype = ctypes.c_void_p
def mapping(name, rights=PROT_READ | PROT_WRITE):
    os.ftruncate(file := os.open(name, os.O_RDWR | os.O_CREAT), size)
    pages = libc.mmap(None, size, rights, MAP_SHARED, file, ctypes.c_long(0))
    os.close(file)
    return ctypes.c_void_p(pages)
for line in sys.stdin:
    exec(line)
    print(flush=True)";

/// Another process, because one that maps its own mount would wait for itself.
struct Service {
    process: Child,
    primary: Primary,
}

impl Service {
    fn start() -> Self {
        let primary = Primary::new();
        let mut python = Command::new("python3");
        python.args(["-S", "-c", SERVICE, &SIZE.to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut service = Self { process: python.spawn().unwrap(), primary };
        service.run(&format!("os.chdir({:?})", service.primary.at));
        service
    }

    fn run(&mut self, line: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{line}").unwrap();
        let answered = BufReader::new(self.process.stdout.as_mut().unwrap()).read_line(&mut String::new());
        assert_eq!(answered.unwrap(), 1, "{line}");
    }

    async fn assert_arrives(&self, name: &str, byte: u8) {
        self.primary.mount.as_ref().unwrap().mapped_files().write_back().await.unwrap();

        let stored = fs::read(self.primary.data.join(name)).unwrap();
        assert!(stored == [byte; SIZE], "{name} lacks pages of {byte}");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn each_write_to_a_mapping_arrives() {
    let mut service = Service::start();
    service.run("pages = mapping('table')");

    for byte in 1..10 {
        service.run(&format!("ctypes.memset(pages, {byte}, size)"));
        service.assert_arrives("table", byte).await;
    }
}

#[tokio::test]
async fn so_does_one_whose_mapping_is_gone() {
    let mut service = Service::start();
    for byte in 1..10 {
        service.run(&format!(
            "pages = mapping('{byte}'); ctypes.memset(pages, {byte}, size); libc.munmap(pages, size)"
        ));
        service.assert_arrives(&byte.to_string(), byte).await;
    }
}

#[tokio::test]
async fn so_does_one_whose_mapping_has_become_writable_later() {
    let mut service = Service::start();
    service.run("pages = mapping('table', PROT_READ)");
    service.assert_arrives("table", 0).await;

    service.run("libc.mprotect(pages, size, PROT_WRITE); ctypes.memset(pages, 1, size)");
    service.assert_arrives("table", 1).await;
}

#[tokio::test]
async fn so_does_one_to_a_file_that_has_only_another_name_left() {
    let mut service = Service::start();
    service.run("pages = mapping('first'); os.link('first', 'second'); os.unlink('first')");

    service.run("ctypes.memset(pages, 1, size)");
    service.assert_arrives("second", 1).await;
}
