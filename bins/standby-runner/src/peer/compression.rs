//! Compresses one direction of a call, for a backup at the end of a slow link.

use std::io::{self, Write};

use bytes::{Buf, Bytes};
use zstd::stream::raw::{Decoder, Operation};
use zstd::stream::write::Encoder;

/// The primary pays for it, beside its service.
const LEVEL: i32 = 1;
/// A database writes the same pages again and again, so the stream remembers the last 2 MiB.
const WINDOW_LOG: u32 = 21;
/// A few bytes can stand for gigabytes, so they are expanded in steps.
const STEP_BYTES: usize = 256 << 10;

pub(super) struct Compressor(Encoder<'static, Vec<u8>>);

impl Compressor {
    pub(super) fn new() -> io::Result<Self> {
        let mut encoder = Encoder::new(Vec::new(), LEVEL)?;
        encoder.window_log(WINDOW_LOG)?;
        Ok(Self(encoder))
    }

    /// The other end can expand all of it, without waiting for more.
    pub(super) fn compress(&mut self, bytes: &[u8]) -> io::Result<Bytes> {
        self.0.write_all(bytes)?;
        self.0.flush()?;
        Ok(std::mem::take(self.0.get_mut()).into())
    }
}

pub(super) struct Expander {
    decoder: Decoder<'static>,
    /// What has arrived, and is not yet expanded.
    pub(super) input: Bytes,
}

impl Expander {
    pub(super) fn new(input: Bytes) -> io::Result<Self> {
        Ok(Self { decoder: Decoder::new()?, input })
    }

    /// `None` if it needs more input.
    pub(super) fn step(&mut self) -> io::Result<Option<Bytes>> {
        let mut output = vec![0; STEP_BYTES];
        loop {
            let status = self.decoder.run_on_buffers(&self.input, &mut output)?;
            self.input.advance(status.bytes_read);

            if status.bytes_written > 0 {
                output.truncate(status.bytes_written);
                return Ok(Some(output.into()));
            }
            if self.input.is_empty() {
                return Ok(None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_arrives_whole_however_it_is_cut() {
        let mut compressor = Compressor::new().unwrap();
        let mut expander = Expander::new(Bytes::new()).unwrap();

        for message in [b"a".to_vec(), vec![0; 3 << 20], b"the same page".repeat(1000)] {
            let mut received = Vec::new();
            for piece in compressor.compress(&message).unwrap().chunks(7) {
                expander.input = Bytes::copy_from_slice(piece);
                while let Some(bytes) = expander.step().unwrap() {
                    assert!(bytes.len() <= STEP_BYTES);
                    received.extend(bytes);
                }
            }
            assert!(received == message);
        }
    }
}
