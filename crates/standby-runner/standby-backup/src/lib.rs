//! A backup of a service's files: plain copies, and the changes between them. It knows nothing of the network.
//!
//! A [`Follower`] writes a backup's directory, and an [`Archive`] reads it. `docs/design/backup.md` has the reasons.
//!
//! | module | what it does |
//! | --- | --- |
//! | `mark`, `moment`, `time_words` | the states that can be restored; times as people type them |
//! | `log`, `replay`, `kept_changes` | the files of changes: their format, their reader and their writer; which there should be |
//! | `archive`, `copy`, `checksums` | the directory; one plain copy; notices damage in it |
//! | `disk`, `place` | durable files; whether a place will do |
//! | `chronology`, `timeline` | which state a time names; which states a backup has |
//! | `restore`, `selection`, `losses` | writes the files of one state; only some paths; all but the damaged ones |
//! | `follower`, `catch_up` | takes what the primary sends; what it has missed |
//! | `draft`, `next_copy` | the next copy, while changes and refills make it |
//! | `description`, `store`, `describing`, `single_files` | what else the service needs; its contents; fetches them; restores them |
//! | `upkeep`, `retention` | makes and deletes copies; decides which go |
//! | `verify`, `faults`, `repair` | looks for damage; remembers it; mends it |
//! | `audit`, `dispute` | a file that differs from the server's; keeps both versions |

#![forbid(unsafe_code)]

mod archive;
mod audit;
mod catch_up;
mod checksums;
mod chronology;
mod copy;
mod describing;
mod description;
mod disk;
mod dispute;
mod draft;
mod faults;
mod follower;
mod kept_changes;
mod log;
mod losses;
mod mark;
mod moment;
mod next_copy;
mod place;
mod repair;
mod replay;
mod restore;
mod retention;
mod selection;
#[cfg(test)]
mod simulation;
mod single_files;
mod store;
mod time_words;
mod timeline;
mod upkeep;
mod verify;

pub use archive::Archive;
pub use catch_up::CatchUp;
pub use copy::{Copy, Size};
pub use description::{Content, Description, Image, Kind, SingleFile};
pub use disk::write_durably;
pub use draft::Draft;
pub use follower::{Follower, Origin};
pub use mark::Mark;
pub use moment::{Clock, StateName, Wanted};
pub use place::{check_file_system, create_parent};
pub use restore::{Request, Restored};
pub use retention::Retention;
pub use single_files::LIST_OF_SINGLE_FILES;
pub use store::sha256_of;
pub use timeline::{State, Timeline};
