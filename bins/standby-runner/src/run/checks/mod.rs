//! The tasks that look for trouble before a failover meets it: in the disk, the copies and the service.

pub(super) mod daemons;
pub(super) mod damage;
pub(super) mod hang;
pub(super) mod kept;
pub(super) mod next_boot;
pub(super) mod old_programs;
pub(super) mod owners;
pub(super) mod preflight;
pub(super) mod privacy;
pub(super) mod probe;
pub(super) mod unprotected;
pub(super) mod upkeep;
pub(super) mod usage;
pub(super) mod used_files;
pub(super) mod verify;
pub(super) mod visitors;
