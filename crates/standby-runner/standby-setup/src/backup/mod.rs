//! What a backup keeps of the service, besides its files.

pub(crate) mod description;
pub(crate) mod kept;
pub(crate) mod stored_description;
