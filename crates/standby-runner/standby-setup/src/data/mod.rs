//! The only places that move or delete data.

pub(crate) mod aside;
#[cfg(test)]
mod planted_links;
pub(crate) mod restore;
pub(crate) mod state_dir;
