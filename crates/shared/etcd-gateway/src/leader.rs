//! Moves the leadership of the cluster away from a host.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::client::Etcd;
use crate::error::EtcdError;
use crate::members::{List, Listed, host_of};
use crate::wire::number;

#[derive(Deserialize)]
struct Status {
    /// Zero during an election.
    #[serde(default, deserialize_with = "number")]
    leader: u64,
}

impl Etcd {
    /// If the leader is on the host `from`, has it hand over to the member on `to`, or else to one on any other host.
    /// Returns whether it has.
    ///
    /// # Errors
    /// [`EtcdError`]. With authentication, etcd may allow this only to a user with the role `root`.
    pub async fn move_leader(&self, from: &str, to: &str) -> Result<bool, EtcdError> {
        let (status, _) =
            self.call::<Status>("finding the leader", "/v3/maintenance/status", &json!({})).await?;
        let (list, _) = self.call::<List>("listing members", "/v3/cluster/member/list", &json!({})).await?;
        let Some((leader, successor)) = handover(&list.members, status.leader, from, to) else {
            return Ok(false);
        };

        // Only the leader takes this request, and a loopback address that it advertises would mean another member.
        let mut urls = leader.client_urls.iter().filter(|url| host_of(url).as_deref() == Some(from));
        let Some(at_leader) = urls.find_map(|url| self.only_at(url)) else { return Ok(false) };

        let body = json!({ "targetID": successor.id.to_string() });
        at_leader
            .call::<IgnoredAny>("moving the leader", "/v3/maintenance/transfer-leadership", &body)
            .await?;
        Ok(true)
    }
}

/// The leader and its successor, if it is to hand over.
fn handover<'a>(
    members: &'a [Listed],
    leader: u64,
    from: &str,
    to: &str,
) -> Option<(&'a Listed, &'a Listed)> {
    let leader = members.iter().find(|member| member.id == leader && is_on(member, from))?;
    let others = members.iter().filter(|member| !member.is_learner && !is_on(member, from));
    Some((leader, others.max_by_key(|member| is_on(member, to))?))
}

fn is_on(member: &Listed, host: &str) -> bool {
    member.peer_urls.iter().any(|url| host_of(url).as_deref() == Some(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_on_that_host_hands_over_and_only_to_a_voter_elsewhere() {
        let member = |id, host: &str, is_learner| Listed {
            id,
            name: String::new(),
            peer_urls: vec![format!("http://{host}:2380")],
            client_urls: Vec::new(),
            is_learner,
        };
        let members =
            [member(1, "a", false), member(2, "b", false), member(3, "c", false), member(4, "d", true)];
        let successor = |members, leader, to| handover(members, leader, "a", to).map(|(_, next)| next.id);

        assert_eq!(successor(&members, 1, "b"), Some(2));
        assert_eq!(successor(&members, 1, "d"), Some(3));
        assert_eq!(successor(&members, 2, "c"), None);
        assert_eq!(successor(&members[..1], 1, "a"), None);
    }
}
