//! Formats an instance's address for rendered files. Pure.

use common::node::NodeId;
use reception::Service;

/// `host:port`, with an IPv6 address in brackets. Just the address if the port is 0.
pub(super) fn authority(service: &Service) -> String {
    match NodeId::new(&service.address, service.port) {
        Ok(node) => node.to_string(),
        Err(_) if service.port == 0 => service.address.clone(),
        Err(_) => format!("{}:{}", service.address, service.port),
    }
}
