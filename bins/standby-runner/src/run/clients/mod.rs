//! The path of a client: from the public port, through the gate, to the service.

pub(super) mod gate;
mod relay;
pub(super) mod trial;
