//! The two directions of one call.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use daemon::release::{self, Release};
use h2::{RecvStream, SendStream};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::compression::{Compressor, Expander};
use crate::protocol::{self, Answer, Frames};

/// The other side has got the call, and says why it does not serve it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refused(String);

pub(crate) struct Stream {
    pub(crate) sender: Sender,
    pub(crate) receiver: Receiver,
}

/// Sends as fast as the other side reads. After a cancelled send, the stream is of no more use.
pub(crate) struct Sender {
    body: SendStream<Bytes>,
    compressor: Option<Arc<Mutex<Compressor>>>,
}

impl Sender {
    pub(super) fn new(body: SendStream<Bytes>) -> Self {
        Self { body, compressor: None }
    }

    /// Compresses all that follows. The other side must [expand](Receiver::expand) it from the same point on.
    pub(crate) fn compress(&mut self) -> io::Result<()> {
        self.compressor = Some(Arc::new(Mutex::new(Compressor::new()?)));
        Ok(())
    }

    pub(crate) async fn bytes(&mut self, mut bytes: Bytes) -> io::Result<()> {
        if let Some(compressor) = self.compressor.clone() {
            // This thread also passes the service's responses on.
            bytes = threads::blocking(move || compressor.lock().compress(&bytes)).await?;
        }

        while !bytes.is_empty() {
            self.body.reserve_capacity(bytes.len());
            while self.body.capacity() == 0 {
                poll_fn(|context| self.body.poll_capacity(context))
                    .await
                    .ok_or_else(ended)?
                    .map_err(broken)?;
            }
            let part = bytes.split_to(self.body.capacity().min(bytes.len()));
            self.body.send_data(part, false).map_err(broken)?;
        }
        Ok(())
    }

    pub(crate) async fn message(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut frame = Vec::new();
        protocol::put(&mut frame, message);
        self.bytes(frame.into()).await
    }

    pub(crate) async fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        let json = serde_json::to_vec(value)?;
        self.bytes([&(json.len() as u32).to_be_bytes(), &json[..]].concat().into()).await
    }

    /// Accepts a call whose stream goes on.
    pub(crate) async fn accept(&mut self) -> io::Result<()> {
        self.json(&Answer::Ok(())).await
    }

    /// Answers a call, and ends it.
    pub(crate) async fn answer(&mut self, answer: Answer<impl Serialize>) -> io::Result<()> {
        self.json(&answer).await?;
        self.finish()
    }

    pub(crate) async fn refuse(&mut self, why: impl ToString) -> io::Result<()> {
        self.answer(Answer::<()>::Err(why.to_string())).await
    }

    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.body.send_data(Bytes::new(), true).map_err(broken)
    }

    /// Resolves when the other side has given up.
    pub(crate) async fn abandoned(&mut self) {
        let _ = poll_fn(|context| self.body.poll_reset(context)).await;
    }
}

/// All its methods are cancel-safe.
pub(crate) struct Receiver {
    body: RecvStream,
    received: Bytes,
    frames: Frames,
    expander: Option<Expander>,
    /// What the other side has told.
    pub(crate) release: Option<Release>,
}

impl Receiver {
    pub(super) fn new(body: RecvStream, release: Option<Release>) -> Self {
        Self { body, received: Bytes::new(), frames: Frames::default(), expander: None, release }
    }

    /// Takes all that follows the last frame for compressed.
    pub(crate) fn expand(&mut self) -> io::Result<()> {
        self.expander = Some(Expander::new(std::mem::take(&mut self.received))?);
        Ok(())
    }

    async fn more(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            if let Some(expanded) = self.expander.as_mut().map(Expander::step).transpose()?.flatten() {
                return Ok(Some(expanded));
            }

            match (self.arrival().await?, &mut self.expander) {
                (Some(compressed), Some(expander)) => expander.input = compressed,
                (plain, _) => return Ok(plain),
            }
        }
    }

    async fn arrival(&mut self) -> io::Result<Option<Bytes>> {
        if self.body.is_end_stream() {
            return Ok(None);
        }
        let bytes = self.body.data().await.transpose().map_err(broken)?;
        self.body.flow_control().release_capacity(bytes.as_ref().map_or(0, Bytes::len)).map_err(broken)?;
        Ok(bytes)
    }

    /// The next bytes; `None` once the other side has finished.
    pub(crate) async fn bytes(&mut self) -> io::Result<Option<Bytes>> {
        if self.received.is_empty() {
            self.more().await
        } else {
            Ok(Some(std::mem::take(&mut self.received)))
        }
    }

    /// All bytes up to the end, unless they are more than `most`.
    pub(crate) async fn rest(&mut self, most: usize) -> io::Result<Vec<u8>> {
        let mut rest = Vec::new();
        while let Some(bytes) = self.bytes().await? {
            if rest.len() + bytes.len() > most {
                return Err(io::Error::other("it sends too much"));
            }
            rest.extend_from_slice(&bytes);
        }
        Ok(rest)
    }

    /// The next frame, if it came together with the last one.
    pub(crate) fn buffered_frame(&mut self) -> io::Result<Option<Bytes>> {
        self.frames.take(&mut self.received)
    }

    pub(crate) async fn frame(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(frame) = self.buffered_frame()? {
                return Ok(frame);
            }
            self.received = self.more().await?.ok_or_else(ended)?;
        }
    }

    pub(crate) async fn json<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        read_json(&self.frame().await?, self.release.as_ref())
    }

    pub(crate) async fn answer<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.json::<Answer<T>>().await?.map_err(|why| io::Error::other(Refused(why)))
    }
}

/// Every call and every answer passes here, and so does the check of the release that its sender has `told`.
fn read_json<T: DeserializeOwned>(frame: &[u8], told: Option<&Release>) -> io::Result<T> {
    let message = serde_json::from_slice(frame);
    release::check(told, message.is_ok()).map_err(io::Error::other)?;
    Ok(message?)
}

fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection has ended")
}

pub(super) fn broken(error: h2::Error) -> io::Error {
    tracing::debug!(%error, "a stream to another machine has ended");
    ended()
}

#[cfg(test)]
mod tests {
    use daemon::release::TooOld;
    use serde_json::{Value, json};

    use super::*;
    use crate::peer::is_due_to;
    use crate::protocol::Call;

    fn is_too_old(call: &Value, told: Option<Release>) -> bool {
        let read = read_json::<Call>(call.to_string().as_bytes(), told.as_ref());
        read.is_err_and(|error| is_due_to::<TooOld>(&error))
    }

    #[test]
    fn the_calls_of_release_0_5_are_refused_and_those_of_0_6_are_not() {
        let mut report = json!({ "Report": { "group": 9, "report": {
            "copy": 1, "advertises": "m1:1", "local": { "integrity": "intact", "has_room": true }, "epoch": 1,
            "counter": 1, "leads": false, "contends": true, "stranded": false, "disk_stalls": false,
        }}});
        let mut of_backup =
            json!({ "ReportBackup": { "group": 9, "name": "b", "time": null, "problem": null } });
        for call in [&report, &of_backup, &json!("Introduce")] {
            assert!(is_too_old(call, None), "{call}");
            assert!(!is_too_old(call, Some(release::own())), "{call}");
        }

        report["Report"]["report"]["uplink_is_lost"] = json!(false);
        of_backup["ReportBackup"]["faults"] = json!([]);
        for call in [&report, &of_backup] {
            assert!(!is_too_old(call, None), "{call}");
            assert!(is_too_old(call, Some(Release::new(0, 5, 0))), "{call}");
        }
    }
}
