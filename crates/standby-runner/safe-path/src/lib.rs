//! Lets root work in directories that another user can change, without following that user's links.
//!
//! A service may put a symbolic link in the place of any name in its directories, at any moment. So a path is never
//! given to the kernel whole. It is opened name by name, and all work is then done on what was opened:
//!
//! - A [`Handle`] is an open file or directory. It stays the same one, whatever happens to its name.
//! - An [`Entry`] is one name in an open directory. Nothing that is done to it follows a link.
//!
//! **On the way to a directory, root follows a link only if no other user could have put it there.** So `/var/run`
//! works, and so does an administrator's `/var/lib/mysql` that leads to another disk. Any other link is an error.

#![forbid(unsafe_code)]

mod entry;
mod handle;
mod resolve;

pub use entry::Entry;
pub use handle::Handle;
pub use resolve::{open_to_others, real_path};
