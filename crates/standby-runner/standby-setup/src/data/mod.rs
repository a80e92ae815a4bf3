//! The only places that move or delete data.

pub(crate) mod aside;
pub(crate) mod restore;
pub(crate) mod state_dir;
