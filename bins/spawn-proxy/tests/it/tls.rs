//! TLS for proxy clients, API callers and upstream nodes.

mod clients;
mod nodes;
mod reload;

use std::path::Path;

use testkit::{Pki, TempDir};

use crate::harness::Flags;

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

impl Flags {
    /// Enables TLS on both listeners.
    pub(crate) fn tls(self, pki: &Pki) -> Self {
        self.and(&["--tls-cert", text(&pki.certificate), "--tls-key", text(&pki.key)])
    }
}

/// A second CA in its own directory, trusted only where it is configured.
fn foreign() -> (Pki, TempDir) {
    let dir = TempDir::new();
    (Pki::new(&dir), dir)
}
