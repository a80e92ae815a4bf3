//! Makes untrusted names safe to print and to paste into a shell. No I/O.
//!
//! - A name in a command that we print goes through [`word`] or [`operand`], so that pasting the command runs no
//!   part of the name.
//! - Text goes through [`printable`] where it leaves the program, so that it can neither control the terminal nor
//!   forge a line.

mod escape;
mod quote;

pub use escape::{printable, printable_lines, printable_log_line};
pub use quote::{operand, word};
