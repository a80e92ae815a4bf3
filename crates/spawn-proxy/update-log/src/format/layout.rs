//! The numbers that the encoder and the decoder share.
//!
//! A record consists of its kind (1 byte), the length of its data (4), a checksum (4), and the data. The data of a
//! write begins with its sequence. The checksum leaves that out, so that a client's thread can encode the write
//! before the writer assigns the sequence.

/// The length of kind, length and checksum together.
pub(super) const RECORD_HEADER: usize = 9;
pub(super) const SEQUENCE_BYTES: usize = 8;
/// The bytes of a write's record up to the end of its sequence.
pub(crate) const WRITE_HEADER: usize = RECORD_HEADER + SEQUENCE_BYTES;

/// The first byte of a record.
pub(super) mod kind {
    pub(crate) const APPEND: u8 = 1;
    pub(crate) const FAILED: u8 = 2;
    pub(crate) const FINISHED: u8 = 3;
    pub(crate) const REJECTED: u8 = 4;
    pub(crate) const SUBSCRIBE: u8 = 5;
    pub(crate) const UNSUBSCRIBE: u8 = 6;
    pub(crate) const RENAME: u8 = 7;
    pub(crate) const DISCARD: u8 = 8;
    pub(crate) const SNAPSHOT: u8 = 9;
    pub(crate) const TRIM: u8 = 10;
    pub(crate) const REOPENED: u8 = 11;
    pub(crate) const CLOSED: u8 = 12;
    pub(crate) const REWIND: u8 = 13;
    pub(crate) const PARK: u8 = 14;
    /// Follows a write and belongs to it: lists the earlier writes that were [unanswered](crate::Unanswered).
    pub(crate) const UNANSWERED: u8 = 15;
    pub(crate) const CLONE: u8 = 16;
    pub(crate) const SENDING: u8 = 17;
    pub(crate) const EVIDENCE: u8 = 18;
    pub(crate) const REFERENCE: u8 = 19;
    pub(crate) const NOTE: u8 = 20;
    pub(crate) const BOOT: u8 = 21;
    pub(crate) const POWER_CUT: u8 = 22;
}

/// The flags of a write.
pub(super) mod flag {
    pub(crate) const KEYED: u8 = 1;
    pub(crate) const SPOOLED: u8 = 2;
    pub(crate) const DELETE: u8 = 4;
}

/// The first byte of a change of notes.
pub(super) mod note {
    pub(crate) const SET: u8 = 0;
    pub(crate) const REMOVE: u8 = 1;
    pub(crate) const COPY_OF: u8 = 2;
}
