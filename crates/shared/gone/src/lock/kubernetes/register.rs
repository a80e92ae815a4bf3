//! The register of one id: an annotation of a second Lease object, so that the Role for leases covers it.

use std::time::Duration;

use super::api::Api;
use super::throttle::Throttle;
use super::{KubernetesUrl, object};
use crate::error::LockError;
use crate::lock::Id;
use crate::lock::register::{RegisterStore, Versioned};

const TEXT: &str = "gone-runner/register";

pub(super) struct RegisterObject {
    api: Api,
    id: Id,
    name: String,
}

impl RegisterObject {
    pub(super) fn new(
        url: &KubernetesUrl,
        throttle: &Throttle,
        id: &Id,
        timeout: Duration,
    ) -> Result<Self, LockError> {
        let api = Api::new(url, throttle, timeout)
            .map_err(|what| LockError::unreachable(&url.to_string(), &what))?;
        // The name of every lease ends with a hash, so none has this one.
        Ok(Self { api, id: id.clone(), name: format!("{}-register", object::name(id)) })
    }
}

impl RegisterStore for RegisterObject {
    async fn get(&self) -> Result<Option<Versioned>, LockError> {
        let Some(found) = self.api.get(&self.name).await?.object else { return Ok(None) };
        let Some(text) = found["metadata"]["annotations"][TEXT].as_str() else {
            let what =
                format!("the Lease {} lacks the annotation {TEXT}; delete it, or use another id", self.name);
            return Err(LockError::Answer { lock: self.api.lock(), what });
        };
        Ok(Some(Versioned { text: text.to_owned(), version: object::version(&found) }))
    }

    async fn set(&self, version: u64, text: &str) -> Result<Option<u64>, LockError> {
        // The version is only a hash of the `uid` and `resourceVersion` that the server compares.
        let old = self.api.get(&self.name).await?.object;
        if old.as_ref().map_or(0, object::version) != version {
            return Ok(None);
        }
        let mut new = old.unwrap_or_else(|| object::empty(&self.name));
        let annotations = &mut new["metadata"]["annotations"];
        annotations[object::ID] = self.id.as_str().into();
        annotations[TEXT] = text.into();
        let answer = if version == 0 {
            self.api.create(&new).await?
        } else {
            self.api.update(&self.name, &new).await?
        };
        Ok(answer.object.as_ref().map(object::version))
    }
}
