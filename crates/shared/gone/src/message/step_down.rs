//! Asks the holder of a lease to give it up. `docs/reference/gone-wire.md` specifies the bytes.
//!
//! A request names one lease, so a late or repeated one cannot end the next. It also repeats the owner from the
//! record, which shows that its sender can read the store: reaching the holder's port is not enough.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use zmq_link::{Dealer, DealerOptions, Link, Multipart};

use crate::message::Encryption;
use crate::message::error::LinkUpError;
use crate::message::frame::{COMMON, VERSION};

/// The kinds of frame, after those of [`Body`](super::frame::Body).
const REQUEST: u8 = 5;
const ACCEPTED: u8 = 6;

/// A request to give up one lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepDown {
    /// The id of the lease.
    pub id: String,
    /// Its fencing token.
    pub token: u64,
    /// Its owner, as the record has it.
    pub owner: String,
}

impl StepDown {
    pub(super) fn head(&self, kind: u8) -> Bytes {
        let mut head = BytesMut::with_capacity(COMMON + self.id.len());
        head.put_slice(&[VERSION, kind]);
        head.put_u16_le(u16::try_from(self.id.len()).unwrap_or(u16::MAX));
        head.put_u32_le(0);
        head.put_u64_le(self.token);
        head.resize(COMMON, 0);
        head.put_slice(self.id.as_bytes());
        head.freeze()
    }

    fn encode(&self) -> Multipart {
        self.encode_as(REQUEST)
    }

    pub(super) fn encode_as(&self, kind: u8) -> Multipart {
        [self.head(kind), self.owner.clone().into()].into_iter().collect()
    }

    /// `None` for any other message.
    pub(super) fn decode(message: &Multipart) -> Option<Self> {
        Self::decode_as(REQUEST, message)
    }

    pub(super) fn decode_as(kind: u8, message: &Multipart) -> Option<Self> {
        let [head, owner] = &message[..] else { return None };
        let (common, id) = head.split_first_chunk::<COMMON>()?;
        if common[..2] != [VERSION, kind] {
            return None;
        }

        let text = |bytes: &[u8]| std::str::from_utf8(bytes).ok().map(str::to_owned);
        let token = u64::from_le_bytes(*common[8..].first_chunk()?);
        Some(Self { id: text(id)?, token, owner: text(owner)? })
    }

    /// The response of a holder that is giving the lease up.
    pub(super) fn acceptance(&self) -> Multipart {
        Multipart::single(self.head(ACCEPTED))
    }
}

/// A connection for such requests.
#[derive(Debug)]
pub struct StepDownClient {
    dealer: Dealer,
    _link: Link,
}

impl StepDownClient {
    /// Connects in the background to the holder's address from the record.
    ///
    /// # Errors
    /// [`LinkUpError`] when the address is invalid.
    pub async fn connect(address: &str, encryption: &Encryption) -> Result<Self, LinkUpError> {
        let link = Link::start("step-down")?;
        let dealer =
            link.dealer(DealerOptions::new("to the holder", address, encryption.towards_holder())).await?;
        Ok(Self { dealer, _link: link })
    }

    /// Sends the request, and returns whether the holder accepts it within this time. It can be repeated.
    pub async fn ask(&mut self, request: &StepDown, within: Duration) -> bool {
        // A full queue has enough copies of the request already.
        let _ = self.dealer.sender().try_send(request.encode());

        let accepted = async {
            while let Some(response) = self.dealer.recv().await {
                if response.message[..] == request.acceptance()[..] {
                    return true;
                }
            }
            false
        };
        tokio::time::timeout(within, accepted).await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::frame::Frame;

    #[test]
    fn the_bytes_are_those_of_the_reference_and_no_frame_of_messages() {
        let request = StepDown { id: "job".into(), token: 9, owner: "abc".into() };
        let encoded = request.encode();

        let head = [&[1, 5, 3, 0, 0, 0, 0, 0, 9][..], &[0; 23], b"job"].concat();
        assert_eq!((&encoded[0][..], &encoded[1][..]), (&head[..], &b"abc"[..]));
        assert_eq!(StepDown::decode(&encoded), Some(request.clone()));
        assert_eq!(StepDown::decode(&request.acceptance()), None);
        assert!(Frame::decode(&encoded).is_err());
    }
}
