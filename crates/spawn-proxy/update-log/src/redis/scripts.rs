//! The Lua scripts. They are short enough to be sent with each call, so no server needs to have seen them.

use redis::Cmd;

use super::options::RedisOptions;

macro_rules! script {
    ($file:literal) => {
        concat!(include_str!("lua/prelude.lua"), include_str!(concat!("lua/", $file)))
    };
}

pub(super) const ACQUIRE: &str = script!("acquire.lua");
pub(super) const COMMIT: &str = script!("commit.lua");
pub(super) const CREATE: &str = script!("create.lua");
pub(super) const LIST: &str = script!("list.lua");
pub(super) const LOOK: &str = script!("look.lua");
pub(super) const PERMISSIONS: &str = script!("permissions.lua");
pub(super) const REPORT_LOSS: &str = script!("report_loss.lua");
pub(super) const RESTORE: &str = script!("restore.lua");

/// A call of a script, without its arguments.
pub(super) fn call(options: &RedisOptions, script: &str) -> Cmd {
    let mut call = redis::cmd("EVAL");
    call.arg(script).arg(1).arg(options.key("meta"));
    call
}
