//! The tasks of the primary: it runs the service, and sends its changes to the standbys.

pub(super) mod adoption;
pub(super) mod backup_feed;
pub(super) mod backups;
pub(super) mod deadline;
pub(super) mod description;
pub(super) mod feed;
pub(super) mod floating;
mod held_calls;
pub(super) mod jobs;
mod listening;
mod refill;
pub(super) mod service;
mod start;
mod stop;
mod store_leader;
pub(super) mod takeover_command;
