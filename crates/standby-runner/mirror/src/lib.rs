//! Mirrors a directory. It knows nothing of the network or of who leads.
//!
//! A service works on a [`Mount`]. Each of its calls that alters a file becomes a [`Change`], which the
//! [`Source`] applies to the local directory and appends to the [`Journal`] in one step. Other copies apply
//! the same changes with the same code, an [`Applier`]. A copy that the journal no longer reaches gets a
//! [`refill`] of the places that each copy's [`Trail`] names, and [`verify`] finds one that differs.
//!
//! `docs/design/standby.md` gives the reasons.

#![deny(unsafe_code)]

mod apply;
mod aside;
mod audit;
mod change;
mod compare;
mod copy;
mod cost;
mod damage;
mod directories;
mod dirty;
mod fuse;
mod identity;
mod inventory;
mod journal;
mod link_index;
mod linking;
mod live_copy;
mod loss;
mod parts;
mod path;
mod ranges;
mod refill;
mod rescue;
mod resume;
mod scan;
mod scope;
mod sharing;
mod source;
mod space;
mod stamp;
mod syncs;
mod target;
mod trail;
mod tree;
mod verdict;

pub use apply::{Applied, Applier};
pub use aside::{UNFINISHED, keep_aside};
pub use audit::{audit, send_version};
pub use change::{Attributes, Change, Edit, Operation, Time};
pub use compare::{Mismatch, verify};
pub use copy::copy_tree;
pub use fuse::{
    CallKind, FirstCall, MappedFiles, Mount, MountInfo, MountWatch, PendingCall, abort_mount, abort_mount_at,
    is_covered, mounts, mounts_of, remove_stale_mount,
};
pub use inventory::{ContentReader, Inventory, hard_links, outline};
pub use journal::{Journal, Reader, Spent};
pub use linking::{link_part, link_tree, take_over};
pub use live_copy::LiveCopy;
pub use parts::{copy_part, remove_unless};
pub use path::RelativePath;
pub use refill::refill;
pub use rescue::rescue;
pub use scan::{Checksum, Checksums, Scan, block_values};
pub use scope::{Region, Scope};
pub use sharing::SharedCopy;
pub use source::{Damage, Fault, Source};
pub use syncs::Syncs;
pub use target::Target;
pub use trail::{
    Doubt, Doubts, Ending, History, Milestone, OtherChange, OwnChanges, Point, Step, Trail, regions_of,
};
pub use tree::{Tree, is_full, next_data};
pub use verdict::{Verdict, judge};
