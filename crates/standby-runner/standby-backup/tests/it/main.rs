//! A backup on a real disk, which follows a simulated server.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

mod damage;
mod disputes;
mod parts;
mod rig;
mod single_files;
