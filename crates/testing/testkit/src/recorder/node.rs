//! A recording node inside the test's own process.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use socket2::{Domain, Protocol, Socket, Type};

use super::act::{Act, Rule};
use super::record::{Entry, Record};
use super::serve::{Shared, serve};
use crate::port::free_port;
use crate::thread::OwnThread;

/// A scriptable HTTP node that records every write it receives.
///
/// Every node answers writes (POST, PUT, PATCH, DELETE) with 200 `ok`. A read returns the node's name and its
/// count of applied writes. The node runs on its own thread, so it can be stopped as if killed, frozen as if
/// suspended, and restarted on the same port with its record intact.
#[derive(Debug)]
pub struct RecorderNode {
    addr: SocketAddr,
    shared: Arc<Shared>,
    thread: Option<OwnThread>,
}

impl RecorderNode {
    /// Starts a node on a free port of 127.0.0.1.
    pub fn start(name: &str) -> Self {
        let mut node = Self::stopped(name);
        node.restart();
        node
    }

    /// A node that has its port but does not listen yet.
    pub fn stopped(name: &str) -> Self {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        Self { addr, shared: Shared::new(name, Record::default()), thread: None }
    }

    /// Several nodes: `n1`, `n2`, ...
    pub fn start_many(count: usize) -> Vec<Self> {
        (1..=count).map(|number| Self::start(&format!("n{number}"))).collect()
    }

    /// Sets or clears the TLS configuration for new connections.
    pub fn set_tls(&self, tls: Option<Arc<rustls::ServerConfig>>) {
        self.shared.lock().tls = tls;
    }

    /// Its name, which it sends in the `Recorder-Node` response header.
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// The listen address; valid even while the node is stopped.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Stops at once, closing all connections and refusing new ones. The record is kept.
    pub fn stop(&mut self) {
        self.thread = None;
    }

    /// Listens again on the same port. Does nothing if the node is running.
    pub fn restart(&mut self) {
        if self.thread.is_none() {
            let listener = listen(self.addr).expect("a reserved port can be listened on");
            let shared = Arc::clone(&self.shared);
            self.thread = Some(OwnThread::start(move || serve(listener, shared)));
        }
    }

    /// Freezes the node: the kernel still accepts connections, but nothing is read or answered.
    pub fn pause(&mut self) {
        if let Some(thread) = &mut self.thread {
            thread.freeze();
        }
    }

    /// Resumes after [`RecorderNode::pause`].
    pub fn resume(&mut self) {
        if let Some(thread) = &mut self.thread {
            thread.thaw();
        }
    }

    /// Adds a rule. The first rule that matches a request wins.
    pub fn rule(&self, rule: Rule) {
        self.shared.lock().rules.push(rule);
    }

    /// Answers every write with this status from now on.
    pub fn fail_with(&self, status: u16) {
        self.rule(Rule::new(Act::Status(status)).writes());
    }

    /// Removes all rules, so that the node behaves normally again.
    pub fn heal(&self) {
        self.shared.lock().rules.clear();
    }

    /// From now on, records request headers, and records reads as entries too.
    pub fn keep_headers(&self) {
        self.shared.lock().keep_headers = true;
    }

    /// Every write so far, in order of arrival.
    pub fn entries(&self) -> Vec<Entry> {
        self.shared.lock().record.entries.clone()
    }

    /// The number of writes so far, counting each attempt.
    pub fn count(&self) -> usize {
        self.shared.lock().record.entries.len()
    }

    /// The number of writes applied so far.
    pub fn applied(&self) -> usize {
        self.shared.lock().record.applied
    }

    /// The number of reads so far, including health checks.
    pub fn reads(&self) -> u64 {
        self.shared.lock().record.reads
    }

    /// The reads since [`RecorderNode::keep_headers`].
    pub fn read_entries(&self) -> Vec<Entry> {
        self.shared.lock().record.read_entries.clone()
    }

    /// The number of connections accepted so far.
    pub fn connections(&self) -> u64 {
        self.shared.lock().connections
    }

    /// Clears the record.
    pub fn forget(&self) {
        let mut state = self.shared.lock();
        state.record.entries.clear();
        state.record.applied = 0;
        state.record.read_entries.clear();
        state.record.reads = 0;
    }
}

/// Listens with a long backlog, even if connections of an earlier listener still linger.
pub(crate) fn listen(addr: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.bind(&addr.into())?;
    socket.listen(1024)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}
