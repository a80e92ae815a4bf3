//! The memory budget shared by all request bodies.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

use super::body_fault::BodyFault;

/// Tracks the memory that all request bodies use. Clones share one counter.
#[derive(Debug, Default, Clone)]
pub struct Buffer(Arc<AtomicU64>);

/// A reserved part of the [`Buffer`]. It is released when this is dropped.
#[derive(Debug)]
pub struct Reserved {
    buffer: Buffer,
    bytes: u64,
}

impl Buffer {
    /// Creates an empty reservation.
    pub fn reserve(&self) -> Reserved {
        Reserved { buffer: self.clone(), bytes: 0 }
    }

    /// Bytes in use.
    pub fn used(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl Reserved {
    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// [`BodyFault::BufferFull`] if that would exceed `limit`. Nothing more is reserved then.
    pub fn grow(&mut self, bytes: u64, limit: u64) -> Result<(), BodyFault> {
        let before = self.buffer.0.fetch_add(bytes, Relaxed);
        if before.saturating_add(bytes) > limit {
            self.buffer.0.fetch_sub(bytes, Relaxed);
            return Err(BodyFault::BufferFull { limit });
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Creates another empty reservation in the same buffer.
    pub fn another(&self) -> Self {
        self.buffer.reserve()
    }

    /// Keeps the reservation until the last reference to these bytes is dropped.
    pub fn hold(self, bytes: Vec<u8>) -> Bytes {
        Bytes::from_owner(ReservedBytes { bytes, _reserved: self })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.buffer.0.fetch_sub(self.bytes, Relaxed);
    }
}

struct ReservedBytes {
    bytes: Vec<u8>,
    _reserved: Reserved,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_released_with_the_last_reference() {
        let buffer = Buffer::default();
        let mut reserved = buffer.reserve();
        assert_eq!(reserved.grow(3, 4), Ok(()));
        assert_eq!(reserved.grow(2, 4), Err(BodyFault::BufferFull { limit: 4 }));
        let bytes = reserved.hold(b"abc".to_vec());
        let part = bytes.slice(1..2);
        drop(bytes);
        assert_eq!((&part[..], buffer.used()), (&b"b"[..], 3));
        drop(part);
        assert_eq!(buffer.used(), 0);
    }
}
