//! Real mounts, with standbys in the same process. `MUSTER_ROUNDS` makes the random tests longer.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

mod catch_up;
mod changes;
mod damage;
mod disk;
mod exercisers;
mod like_a_disk;
mod listings;
mod mapped;
mod mount;
mod pace;
mod power_cuts;
mod random;
mod refill;
mod rig;
mod sharing;
mod space;
mod syncs;
