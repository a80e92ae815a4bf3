//! The addresses of a few clients from the network, whose way to the service the runner tries again.

use std::net::IpAddr;

use parking_lot::Mutex;

const MOST: usize = 8;

/// The latest comes first.
#[derive(Default)]
pub(crate) struct RecentClients(Mutex<Vec<IpAddr>>);

impl RecentClients {
    pub(crate) fn note(&self, client: IpAddr) {
        let client = client.to_canonical();
        let mut clients = self.0.lock();
        if !client.is_loopback() && !clients.contains(&client) {
            clients.insert(0, client);
            clients.truncate(MOST);
        }
    }

    pub(crate) fn list(&self) -> Vec<IpAddr> {
        self.0.lock().clone()
    }
}
