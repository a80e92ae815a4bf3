//! Adds and removes members of the cluster.

use serde::de::IgnoredAny;
use serde_json::json;

use crate::client::Etcd;
use crate::error::EtcdError;
use crate::members::List;

/// A place in the cluster. It exists before its member has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The member's id.
    pub id: u64,
    /// Empty until the member has started.
    pub name: String,
    /// Where the other members reach it.
    pub peer_url: String,
    /// It gets the data, but does not vote.
    pub is_learner: bool,
}

impl Etcd {
    /// Lists all seats, also those of learners.
    ///
    /// # Errors
    /// [`EtcdError`]
    pub async fn seats(&self) -> Result<Vec<Seat>, EtcdError> {
        let (list, _) = self.call::<List>("listing members", "/v3/cluster/member/list", &json!({})).await?;
        let seats = list.members.into_iter().map(|member| Seat {
            id: member.id,
            name: member.name,
            peer_url: member.peer_urls.into_iter().next().unwrap_or_default(),
            is_learner: member.is_learner,
        });
        Ok(seats.collect())
    }

    /// Adds a seat that does not count towards the quorum, so a member that never starts does no harm.
    ///
    /// # Errors
    /// [`EtcdError`]. etcd refuses while it has another learner, or has not heard from a member for five seconds.
    pub async fn add_learner(&self, peer_url: &str) -> Result<(), EtcdError> {
        let body = json!({ "peerURLs": [peer_url], "isLearner": true });
        self.call::<IgnoredAny>("adding a member", "/v3/cluster/member/add", &body).await.map(drop)
    }

    /// Lets a learner vote.
    ///
    /// # Errors
    /// [`EtcdError`]. etcd refuses until the learner has caught up.
    pub async fn promote(&self, id: u64) -> Result<(), EtcdError> {
        let body = json!({ "ID": id.to_string() });
        self.call::<IgnoredAny>("promoting a member", "/v3/cluster/member/promote", &body).await.map(drop)
    }

    /// Removes a seat.
    ///
    /// # Errors
    /// [`EtcdError`]. etcd refuses if the rest would have no quorum.
    pub async fn remove_member(&self, id: u64) -> Result<(), EtcdError> {
        let body = json!({ "ID": id.to_string() });
        self.call::<IgnoredAny>("removing a member", "/v3/cluster/member/remove", &body).await.map(drop)
    }
}
