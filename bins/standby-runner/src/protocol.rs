//! What machines and commands say to each other. Each message is one frame: its length in four bytes, and then
//! its content.
//!
//! Calls and their answers are JSON, so that a later version can add fields. The messages of a mirror are in
//! postcard's encoding, which follows the order of variants and fields.

#![expect(missing_docs, reason = "a comment on each message says what its fields mean")]

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use bytes::Bytes;
use mirror::{Checksum, Doubt, History, Milestone, Point, Region, RelativePath, Scope};
use serde::{Deserialize, Serialize};
pub use service_needs::{Concern, Daemon, FileCopy, Finding, Fingerprint, Inventory, Question, Remedy};
pub use standby::status::{Backup, Comparison, Progress};
use standby::{Amendments, Hello, Id, Position, Report, Room, Supply};
use standby_backup::{Content, Mark};
pub use standby_setup::Examination;

pub use crate::service_details::{FailedStart, ServiceDetails, ServiceState, Starts, Stop};
pub use crate::setup::Setup;

/// The path of every call, with the version of this protocol.
pub const PATH: &str = "/standby/1";
/// The header of every request and response that has the sender's release.
pub(crate) const RELEASE: &str = "standby-release";
/// `switchover` of release 0.6.0 asks again after a refusal with these words.
pub(crate) const READY_TO_TAKE_OVER: &str = "in sync and ready to take over";
/// What [`Heard::ByOtherGroup`] means. A backup of release 0.6.0 gets these words instead, and looks for them.
pub(crate) const OTHER_GROUP: &str = "it belongs to another group of that name";
const LARGEST_FRAME: usize = 2 << 20;
const REGIONS_AT_ONCE: usize = 128;

/// The first frame of a request. The first frame of the response is an [`Answer`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Call {
    /// Another machine's report, answered with this one's.
    Report { group: Id, report: Report },
    /// The primary of this epoch asks this copy not to take over. Answered with the duration of the promise.
    Promise { group: Id, epoch: u64, copy: Id },
    /// Answered with [`Details`].
    Status,
    /// A standby connects. [`Order`]s and [`Reply`]s follow.
    Follow { group: Id, hello: Hello, setup: Setup },
    /// Answered with [`Heard`].
    ReportBackup(BackupReport),
    /// Takes the backup with this name out of the record.
    ForgetBackup(String),
    /// Answered with [`Introduction::relies_on_parents`].
    ReliesOnParents,
    /// Answered with an [`Introduction`]. The description of the service follows, without frames.
    Describe,
    /// Compressed [`Piece`]s of something that a description names follow.
    ReadContent(Content),
    /// Answered with whether the primary can do that. If so, compressed [`Order`]s follow.
    FeedBackup { group: Id, feed: Feed },
    /// Answered once the service has accepted the client. Its bytes follow, without frames.
    Relay(Client),
    /// A command begins on the mount of this epoch. One more frame says that it has ended, and is answered when
    /// the standbys have its changes.
    Exec { epoch: u64 },
    /// Answered with the successor's address.
    Switchover { to: Option<String> },
    /// A switchover in which the service is killed. Release 0.6.0 does not know it, and so does not just stop it.
    Crash { to: Option<String> },
    /// Has a machine try these public addresses of the caller. Answered with [`Knocks`].
    Knock(Vec<String>),
    /// Answered with [`Details`], once all copies are compared.
    Verify,
    /// Sends the service a signal.
    Signal(i32),
    /// Answered with a [`Fingerprint`] for each of these files.
    Fingerprints(Vec<PathBuf>),
    /// Answered with an [`Inventory`].
    Inventory(Question),
    /// Answered when the machine has looked at its units or its project again, at its jobs and its clients' way.
    Inspect,
    /// Answered with the time at which each of the service's timers has last run.
    TimerRuns,
    /// Asks whether this machine could protect these, given that they take so much room. Answered with an
    /// [`Examination`].
    Examine { wanted: Amendments, bytes: u64 },
    /// Has the primary copy a directory of the record's amendments into the mirror. Answered when the standbys have it.
    Adopt(PathBuf),
    /// Has the primary move such a directory out of the mirror. Answered with the place of the files that it had there.
    Release(PathBuf),
    /// Answered by the primary with the group's directories, once none is being added or released.
    Mirrored,
    /// Has a machine take another's version of a file of the record's amendments. Answered with the place at which it
    /// has kept its own. It puts that back, unless one more frame says `true`. That frame is answered too.
    FetchFile { path: PathBuf, copy: FileCopy },
    /// Such a file follows as JSON, without frames. That is `null` if there is none.
    ReadFile(PathBuf),
    /// Answered with the steps by which this machine would get these accounts.
    PlanAccounts(Vec<service_needs::Account>),
    /// Has a machine take these supplies of the record's amendments. Answered with remarks for the operator.
    TakeSupplies(BTreeSet<Supply>),
    /// Such a supply follows without frames: an image as `docker save` writes it, and anything else as JSON.
    ReadSupply(Supply),
    /// Has a machine run an errand that the record's amendments permit.
    RunErrand(service_needs::Errand),
    /// Answered with the password of a user that the record's amendments name as a supply of this machine.
    ReadPassword(String),
    /// Has a machine undo what its runner did to a unit that the service no longer has.
    GiveUnitBack { unit: String, starts: bool },
}

/// What a machine has found at another's public addresses.
#[derive(Debug, Serialize, Deserialize)]
pub struct Knocks {
    /// For each address that it has tried.
    pub results: Vec<(String, Answer<()>)>,
    /// From the primary: some recent clients, which a standby may never have seen.
    pub clients: Vec<IpAddr>,
}

/// What a backup wants of the primary.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Feed {
    /// A refill, which ends with `Follow`.
    OneCopy,
    /// A refill, which ends with a `Mark`, and then the changes and their marks.
    CatchUp,
    /// The changes after this position, and their marks.
    Resume(Position),
    /// A comparison with a copy of this position. It ends with `Follow` if they are equal. Otherwise `Discard` names a
    /// path, and the changes up to a `Flush` create the primary's version of it.
    Audit(Position),
}

/// What a backup that follows says of itself, about once a second.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupReport {
    /// `None` until it knows which group it follows.
    pub group: Option<Id>,
    pub name: String,
    /// Time of the backup's newest state, in milliseconds since 1970.
    pub time: Option<i64>,
    pub problem: Option<String>,
    /// See [`Backup::faults`].
    pub faults: Vec<String>,
}

/// A machine's answer to a [`BackupReport`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Heard {
    /// The number changes when a new [`Introduction`] is worth asking for.
    ByPrimary(u64),
    /// One of these machines may be the primary.
    ByOther(Vec<String>),
    /// The backup follows an earlier group of the same name.
    ByOtherGroup,
}

/// What a backup needs to know of its group.
#[derive(Debug, Serialize, Deserialize)]
pub struct Introduction {
    pub group: Id,
    pub machines: Vec<String>,
    /// Why no description follows, although the service should have one.
    pub trouble: Option<String>,
    /// See [`standby_backup::Description::relies_on_parents`]. Version 0.6 does not send it.
    #[serde(default)]
    pub relies_on_parents: bool,
}

/// A part of a single file or an image.
#[derive(Debug, Serialize, Deserialize)]
pub enum Piece<'a> {
    Data(#[serde(with = "serde_bytes")] &'a [u8]),
    /// Whether the data was all of it. Answered with `Done`.
    End(Answer<()>),
}

/// A value, or why the call was refused.
pub type Answer<T> = Result<T, String>;

/// A client's connection, and the `--port` at which it arrived: its place among so many, and its service.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Client {
    pub from: SocketAddr,
    pub to: SocketAddr,
    pub port: usize,
    pub ports: usize,
    pub service: String,
}

/// What a standby sends as [`Hello::revision`]. A primary of release 0.6.0 leaves orders out for a lower one.
pub const REVISION: u32 = 3;

/// From the primary to a standby.
#[derive(Debug, Serialize, Deserialize)]
pub enum Order<'a> {
    /// Apply this change.
    Change {
        epoch: u64,
        #[serde(with = "serde_bytes")]
        change: &'a [u8],
    },
    /// The copy is at this position now, and each further change is to be acknowledged.
    Follow(Position),
    /// A refill begins.
    Refill,
    /// Write everything to disk. Answered with `Done`.
    Flush,
    /// Begin a scan, of all paths or of those after this one.
    Scan(Option<RelativePath>),
    /// Send the next checksums of the scan.
    Checksums,
    /// Send the changes after this position, and then `Done`.
    Tail(Position),
    /// The copy differs from the others at this path.
    Discard(RelativePath),
    /// Answered with `Room`.
    Measure,
    /// Send the checksums of these blocks of a file. Answered with `Blocks`.
    Blocks { path: RelativePath, blocks: Vec<u64> },
    /// Keep this file aside, or at least these blocks, which are about to be overwritten. Answered with `Kept`.
    Keep { path: RelativePath, blocks: Vec<u64> },
    /// Answered with `History`.
    History,
    /// Send the `Regions` that have changed after this point, and then `Done`.
    ChangedSince(Point),
    /// Add these to the scope of the next `ScanIncluded` or `Rescue`.
    Include(Vec<Region>),
    /// Begin a scan of what was included.
    ScanIncluded,
    /// Note in the trail that the refill has come this far.
    Pass(Milestone),
    /// Save what was included, which is about to be overwritten. With `is_last`, the comparison has reached its end.
    /// Answered with `Kept`.
    Rescue { is_last: bool },
    /// Send each `Doubt` that power cuts have left since the copy last had a position, and then `Done`.
    Doubts,
    /// Only for a backup: the changes so far lead to this state.
    Mark(Mark),
}

/// From a standby to the primary.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    Heartbeat,
    /// The number of the last change that it has applied.
    Applied(u64),
    Done,
    /// Empty at the end of the scan.
    Checksums(Answer<Vec<Checksum>>),
    Change {
        epoch: u64,
        #[serde(with = "serde_bytes")]
        change: Vec<u8>,
    },
    /// What it can take before its disk counts as full.
    Room(Room),
    /// `None` for a block that it cannot read.
    Blocks(Vec<Option<u128>>),
    Kept(Answer<()>),
    History(History),
    Regions(Vec<Region>),
    Doubt(Doubt),
}

/// What a runner shows of itself. Only the primary has a service and standbys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Details {
    pub address: String,
    #[serde(flatten)]
    pub report: Report,
    /// The service has been started, and has passed its check once if it has one.
    pub service_runs: bool,
    pub service: ServiceDetails,
    /// A client has found that the service does not listen, long after its start.
    pub service_refuses: bool,
    /// The service's writes fail, because too few standbys have room for them.
    pub standbys_are_full: bool,
    /// How much the primary has read in its running or last comparison, for all standbys together.
    pub verified_bytes: u64,
    pub reaches_store: bool,
    /// Its `--lock`, without secrets.
    pub store: String,
    pub problems: Vec<String>,
    /// The addresses of the other machines that it does not reach.
    pub unreached: Vec<String>,
    pub standbys: Vec<StandbyDetails>,
    pub backups: Vec<Backup>,
    /// Why a floating address or `on-takeover` does not lead clients to this machine, or could not.
    pub address_troubles: Vec<String>,
}

/// A standby as the primary sees it. The lag is a number of changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StandbyDetails {
    pub copy: Id,
    pub address: String,
    pub in_sync: bool,
    pub lag: Option<u64>,
    pub refill: Option<Progress>,
    pub comparison: Option<Comparison>,
}

impl StandbyDetails {
    pub(crate) fn differs_at(&self) -> Option<&str> {
        self.comparison.as_ref()?.differs_at.as_deref()
    }
}

/// Appends a message of a mirror as one frame.
pub fn put(frames: &mut Vec<u8>, message: &impl Serialize) {
    put_followed_by(frames, message, 0);
}

fn put_followed_by(frames: &mut Vec<u8>, message: &impl Serialize, more: usize) {
    let start = frames.len();
    frames.extend([0; 4]);
    postcard::to_extend(message, frames).expect("a vector takes any bytes");
    let length = (frames.len() - start - 4 + more) as u32;
    frames[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// The regions of a scope, in parts that each fit into a frame.
pub(crate) fn in_batches(scope: &Scope) -> impl Iterator<Item = Vec<Region>> {
    let mut regions = scope.regions();
    std::iter::from_fn(move || {
        let batch: Vec<_> = regions.by_ref().take(REGIONS_AT_ONCE).collect();
        (!batch.is_empty()).then_some(batch)
    })
}

/// Appends the frame of an [`Order::Change`] up to its content, so that a large one need not be copied.
pub fn put_change_header(frames: &mut Vec<u8>, epoch: u64, length: usize) {
    put_followed_by(frames, &(0_u32, epoch, length), length);
}

/// Cuts received bytes into frames. Each gets memory of its own size, since the ring keeps it.
#[derive(Debug, Default)]
pub struct Frames {
    header: Vec<u8>,
    content: Vec<u8>,
}

impl Frames {
    /// Takes bytes off `received` until a frame is whole, or none are left.
    ///
    /// # Errors
    /// If the frame is too large.
    pub fn take(&mut self, received: &mut Bytes) -> io::Result<Option<Bytes>> {
        let mut fill = |part: &mut Vec<u8>, length: usize| {
            part.reserve_exact(length - part.len());
            part.extend_from_slice(&received.split_to(received.len().min(length - part.len())));
        };
        fill(&mut self.header, 4);
        let Some(length) = self.header.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
        else {
            return Ok(None);
        };
        if length > LARGEST_FRAME {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame is too large"));
        }
        fill(&mut self.content, length);
        Ok((self.content.len() == length).then(|| std::mem::take(self).content.into()))
    }
}

/// Reads a message of a mirror.
///
/// # Errors
/// If the frame is no such message.
pub fn decode<'a, T: Deserialize<'a>>(frame: &'a [u8]) -> io::Result<T> {
    postcard::from_bytes(frame).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Seconds since 1970.
pub(crate) fn unix_time() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
