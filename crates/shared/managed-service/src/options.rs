//! What a runner tells this crate about itself.

use std::path::PathBuf;

/// What a plan needs to know about the runner.
#[derive(Debug, Default)]
pub struct Options<'a> {
    /// One word for the daemon, such as `standby`.
    pub owner: &'a str,
    /// The id of the group or the job.
    pub id: &'a str,
    /// The ports at which the runner listens in place of the service.
    pub kept_ports: Vec<u16>,
    /// A command is to run as another user than the runner.
    pub changes_user: bool,
    /// The directories that this machine may get only from other machines.
    pub mirrored: Vec<PathBuf>,
    /// Where a standby has those directories, under their whole paths.
    pub copy: Option<PathBuf>,
}
