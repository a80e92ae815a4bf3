//! How a node came by its queue.

/// How a node came by its queue, if it is not one of the log's first nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// The log knew nothing of it.
    New,
    /// It has its old queue back, with the writes that it missed.
    Resumed,
}
