//! A backup of a service's files: plain copies, and the changes between them. It knows nothing of the network.
//!
//! A [`Follower`] writes a backup's directory, and an [`Archive`] reads it. `docs/design/backup.md` has the reasons.
//!
//! | module | what it does |
//! | --- | --- |
//! | `mark`, `moment`, `time_words` | the states that can be restored; times as people type them |
//! | `log` | the files of changes: their format, their reader and their writer |
//! | `archive`, `checksums`, `disk` | the directory and its copies; notices damage in a copy; durable files |
//! | `chronology`, `timeline`, `restore` | which state a time names; which states a backup has; writes the files of one |
//! | `draft` | the next copy, while changes and refills make it |
//! | `follower`, `upkeep`, `retention` | takes what the primary sends; makes and deletes copies; decides which go |

#![forbid(unsafe_code)]

mod archive;
mod checksums;
mod chronology;
mod disk;
mod draft;
mod follower;
mod log;
mod mark;
mod moment;
mod restore;
mod retention;
#[cfg(test)]
mod simulation;
mod time_words;
mod timeline;
mod upkeep;

pub use archive::{Archive, Copy};
pub use disk::write_durably;
pub use draft::Draft;
pub use follower::{CatchUp, Follower, Origin};
pub use mark::Mark;
pub use moment::{Clock, StateName, Wanted};
pub use retention::Retention;
pub use timeline::{State, Timeline};
