//! Test nodes that record the requests they receive and misbehave on demand, and checks over their records.

mod act;
mod check;
mod node;
mod process;
mod record;
mod serve;

pub use act::{Act, IncomingRequest, Rule};
pub use check::{Duplicate, Inversion, duplicates, inversions_per_path, missing};
pub use node::RecorderNode;
pub(crate) use node::listen;
pub use process::{RecorderProcess, serve_forever};
pub use record::Entry;
