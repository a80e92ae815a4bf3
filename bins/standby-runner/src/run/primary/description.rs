//! Tells a backup what the service consists of beside its data, and sends it single files and images.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use standby::Record;
use standby_backup::Content;
use standby_setup::InstalledGroup;
use tokio::runtime::Handle;
use twox_hash::XxHash3_64;

use crate::copy::DATA;
use crate::own_program::this_machine;
use crate::peer::{Sender, Stream};
use crate::privacy;
use crate::protocol::{Answer, Introduction, Piece};
use crate::run::state::node::Node;

const PIECE_BYTES: usize = 256 << 10;

/// `None` for a group that was set up by hand, which has no description.
async fn ask_installer<T: Send + 'static>(
    node: &Arc<Node>,
    ask: impl FnOnce(InstalledGroup) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<Option<T>> {
    let node = node.clone();
    let host = this_machine(&Handle::current(), false);
    let find_and_ask = move || {
        InstalledGroup::run_at(&host, node.config.id.as_str(), node.copy.path())?.map(ask).transpose()
    };
    threads::blocking(find_and_ask).await
}

pub(crate) async fn relies_on_parents(node: &Node) -> bool {
    let layout = node.layout();
    let data = node.copy.path().join(DATA);
    threads::blocking(move || privacy::relies_on_parents(&layout, &data)).await
}

/// Differs whenever a new description is worth asking for. A new image shows as a new run of the service.
pub(super) async fn version(node: &Arc<Node>, record: &Record) -> u64 {
    let of_files = ask_installer(node, |installed| Ok(installed.version_of_description())).await.ok();
    let run = node.service().map(|service| service.child.pid());
    let relies_on_parents = relies_on_parents(node).await;

    let layout = node.layout();
    let facts = (
        record.group,
        record.epoch,
        &record.copies,
        node.amendments(),
        layout.places(),
        of_files,
        run,
        relies_on_parents,
    );
    XxHash3_64::oneshot(&serde_json::to_vec(&facts).unwrap_or_default())
}

pub(crate) async fn introduce(node: Arc<Node>, sender: &mut Sender) -> io::Result<()> {
    let Some(record) = node.record() else {
        return sender.refuse("it has not read the group's record yet").await;
    };
    let machines: Vec<String> = record.copies.into_values().collect();

    let known = machines.clone();
    let described = ask_installer(&node, move |installed| Ok(installed.describe(known)?.to_text()?));

    // The files are worth keeping without it, and the backup has the description from before.
    let (description, trouble) = match described.await {
        Ok(description) => (description.unwrap_or_default(), None),
        Err(error) => {
            tracing::warn!("cannot describe the service to a backup, which `setup --from` needs: {error:#}");
            (String::new(), Some(format!("{error:#}")))
        }
    };
    let relies_on_parents = relies_on_parents(&node).await;
    sender
        .json(&Answer::Ok(Introduction { group: record.group, machines, trouble, relies_on_parents }))
        .await?;
    sender.bytes(description.into()).await?;
    sender.finish()
}

pub(crate) async fn send_content(node: Arc<Node>, content: Content, stream: Stream) -> io::Result<()> {
    let Stream { mut sender, mut receiver } = stream;
    sender.accept().await?;
    sender.compress()?;

    let mut pieces = BufWriter::with_capacity(PIECE_BYTES, Pieces { sender, runtime: Handle::current() });
    let sent = ask_installer(&node, move |installed| {
        let written = installed.write_content(&content, &mut pieces);
        let mut pieces = pieces.into_inner().map_err(io::IntoInnerError::into_error)?;
        pieces.send(&Piece::End(written.map_err(|error| format!("{error:#}"))))?;
        Ok(pieces)
    });
    let _open_stream = sent.await.map_err(io::Error::other)?;

    // The last pieces are lost if the stream ends before the backup has read them.
    receiver.frame().await.map(drop)
}

/// For a blocking thread.
struct Pieces {
    sender: Sender,
    runtime: Handle,
}

impl Pieces {
    fn send(&mut self, piece: &Piece<'_>) -> io::Result<()> {
        self.runtime.block_on(self.sender.message(piece))
    }
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        self.send(&Piece::Data(piece)).map(|()| piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
