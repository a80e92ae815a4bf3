//! A backup on a real disk, which follows a simulated server.

mod damage;
mod disputes;
mod parts;
mod rig;
mod single_files;
