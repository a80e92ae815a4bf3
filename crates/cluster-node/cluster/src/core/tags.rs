//! The tags of this node and of its peers, which travel with the pings.

use crate::core::{Core, Time};
use crate::tags::Tags;

impl Core {
    /// Replaces this node's tags, and tells the linked peers at once.
    pub fn set_tags(&mut self, tags: &Tags, now: Time) {
        let encoded = tags.encode();
        if encoded == self.tags {
            return;
        }
        self.tags = encoded;

        let links = self
            .peers
            .iter()
            .flatten()
            .filter_map(|peer| Some((peer.link()?.conn, peer.outbound.sent_up_to())));
        for (conn, sent_up_to) in links.collect::<Vec<_>>() {
            self.ping(conn, sent_up_to, now);
        }
    }

    /// The tags of this node, or the last known ones of a peer.
    pub fn tags_of(&self, name: &str) -> Option<Tags> {
        if name == &*self.name {
            return Tags::decode(&self.tags);
        }

        let peer = self.peers[*self.by_name.get(name)?].as_ref()?;
        Tags::decode(peer.tags.as_ref()?)
    }
}
