//! Decodes requests to a holder: native frames, and requests from legacy (go-one) nodes.

use std::sync::Arc;

use bytes::Bytes;
use zmq_link::{Multipart, PeerId};

use crate::message::bson::{self, BsonError};
use crate::message::frame::{COMMON, Frame, FrameError};

/// Maximum number of parts before the empty delimiter in a legacy request.
const MAX_ENVELOPE_PARTS: usize = 8;

/// Where to send an answer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ReplyRoute {
    Sender(PeerId),
    /// With the envelope for the reply.
    Legacy(PeerId, Vec<Bytes>),
}

/// A decoded request.
pub(crate) enum HolderRequest {
    Frame(ReplyRoute, Frame),
    Legacy(ReplyRoute, Arc<str>, Bytes),
}

/// Why a request cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidRequest {
    #[error("unsupported protocol version {0}")]
    Version(u8),
    #[error(transparent)]
    Frame(FrameError),
    #[error("invalid go-one request: expected an empty delimiter and one document")]
    Parts,
    #[error(transparent)]
    Document(#[from] BsonError),
}

impl HolderRequest {
    /// Decodes a message. Requests from legacy nodes are only accepted with `compat`.
    pub(crate) fn decode(from: &PeerId, message: &Multipart, compat: bool) -> Result<Self, InvalidRequest> {
        // An envelope is empty or short, and every native frame begins with a long part.
        let ours = message.first().is_some_and(|head| head.len() >= COMMON);
        if compat && !ours {
            return decode_legacy(from, message);
        }
        match Frame::decode(message) {
            Ok(frame) => Ok(Self::Frame(ReplyRoute::Sender(from.clone()), frame)),
            Err(FrameError::Version(version)) => Err(InvalidRequest::Version(version)),
            Err(error) => Err(InvalidRequest::Frame(error)),
        }
    }

    pub(crate) fn id(&self) -> &Arc<str> {
        match self {
            Self::Frame(_, frame) => &frame.about.id,
            Self::Legacy(_, id, _) => id,
        }
    }
}

fn decode_legacy(from: &PeerId, message: &Multipart) -> Result<HolderRequest, InvalidRequest> {
    let empty = message
        .iter()
        .take(MAX_ENVELOPE_PARTS + 1)
        .position(|part| part.is_empty())
        .ok_or(InvalidRequest::Parts)?;
    let [document] = &message[empty + 1..] else { return Err(InvalidRequest::Parts) };
    let (id, data) = bson::decode(document)?;
    Ok(HolderRequest::Legacy(ReplyRoute::Legacy(from.clone(), message[..empty].to_vec()), id.into(), data))
}
