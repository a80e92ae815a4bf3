//! A stand-in for consul-template, which is not packaged. Its program is `consul-template-stand-in`.

mod child;
mod template;

pub use child::{Child, Ended};
pub use template::{Source, Template};
