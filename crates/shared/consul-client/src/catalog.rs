//! The catalog: services across the datacenter.

use std::collections::BTreeMap;

use http::Method;
use serde::{Deserialize, Deserializer};

use crate::client::Consul;
use crate::error::ConsulError;
use crate::query::{Query, Reply};

impl Consul {
    /// The names of all services, each with the union of its instances' tags.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn catalog_services(
        &self,
        query: Query,
    ) -> Result<Reply<BTreeMap<String, Vec<String>>>, ConsulError> {
        self.list(self.call(Method::GET, "listing all services", "/v1/catalog/services"), query).await
    }
}

/// Go encodes a nil slice or map as null.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}
