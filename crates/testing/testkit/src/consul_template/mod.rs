//! A stand-in for consul-template, which is not packaged. The binary is `src/bin/consul-template.rs`.

mod child;
mod template;

pub use child::{Child, Ended};
pub use template::{Source, Template};
