//! standby-runner as its users run it: three processes, real mounts and a real service.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod backup_history;
mod backup_of_only_server;
mod backups;
mod bad_input;
mod bare;
mod catch_up;
mod commands;
mod damage;
mod drill;
mod faults;
mod follower;
mod following;
mod fuzz;
mod gate;
mod guide;
mod harness;
mod join_token;
mod links;
mod mapped;
mod needs;
mod pause;
mod privacy;
mod protect;
mod refusals;
mod services;
mod setbacks;
mod sick_machines;
mod signed;
mod space;
mod starting;
mod status;
mod stops;
mod stores;
mod strangers;
mod syncs;
mod takeover;
mod two_copies;
mod unknown;
mod unprotected;
mod upgrade;
mod workers;
