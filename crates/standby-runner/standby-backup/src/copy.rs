//! One plain copy of the service's files, and the note that says what it is a copy of.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use mirror::{ContentReader, Inventory, Region, RelativePath, Scope, Tree};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use standby::Id;

use crate::checksums::{CHECKSUMS, Checksums, FILES, Flaw, POINT, UNCHECKED};
use crate::log::Cursor;
use crate::mark::Mark;

pub(crate) const FORMAT: u64 = 1;
pub(crate) const LOST_CHECKSUMS: &str = "its checksums are missing";

/// What a copy is a copy of.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) format: u64,
    /// The group's name, and its id.
    pub(crate) name: String,
    pub(crate) group: Id,
    #[serde(flatten)]
    pub(crate) mark: Mark,
    /// When the copy was made, by this machine's clock.
    pub(crate) made: i64,
    /// Where the changes after it begin.
    pub(crate) next_change: Cursor,
    /// What a machine needs to run the service. Only [`Copy::description`] reads it, because version 0.5 has stored
    /// whole programs in it.
    #[serde(default, deserialize_with = "pass_over")]
    pub(crate) description: Option<String>,
    /// See [`Inventory::sockets`].
    pub(crate) sockets: Vec<Vec<u8>>,
    /// Version 0.5 has not noted it.
    #[serde(default)]
    pub(crate) size: Option<Size>,
    /// The keys of the contents that its description names.
    #[serde(default)]
    pub(crate) contents: BTreeSet<String>,
    /// The copy was made with its checksums, or with the note [`UNCHECKED`]. Versions up to 0.6 write no such note.
    #[serde(default)]
    pub(crate) promises_checksums: bool,
}

/// How much a copy has.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Size {
    /// The number of regular files.
    pub files: u64,
    /// The sum of their lengths.
    pub bytes: u64,
}

impl Size {
    pub(crate) fn of(inventory: &Inventory) -> Self {
        Self { files: inventory.files, bytes: inventory.bytes }
    }
}

fn pass_over<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    IgnoredAny::deserialize(deserializer).map(|_| None)
}

/// The part of a [`Point`] that every version has.
#[derive(Deserialize)]
struct Versioned {
    format: u64,
}

#[derive(Deserialize)]
struct Described {
    description: Option<String>,
}

/// Holds only those fields in memory that are asked for.
fn read_json<T: DeserializeOwned>(file: &Path) -> anyhow::Result<T> {
    Ok(serde_json::from_reader(BufReader::new(File::open(file)?))?)
}

/// The service's files at one mark, as a plain directory.
#[derive(Clone, Debug)]
pub struct Copy {
    pub(crate) path: PathBuf,
    pub(crate) point: Point,
}

impl Copy {
    /// A damaged point could put the copy into the wrong place of the history, so that is an error too.
    pub(crate) fn read(path: PathBuf) -> anyhow::Result<Self> {
        let file = path.join(POINT);
        let point: anyhow::Result<Point> = read_json(&file);
        let format = match &point {
            Ok(point) => point.format,
            Err(_) => {
                read_json::<Versioned>(&file).with_context(|| format!("{POINT} cannot be read"))?.format
            }
        };
        ensure!(format == FORMAT, "it has format {format}, so it is damaged or needs a newer version");

        Checksums::of(&path)?;
        Ok(Self { point: point.with_context(|| format!("{POINT} cannot be read"))?, path })
    }

    pub(crate) fn description(&self) -> anyhow::Result<Option<String>> {
        let file = self.path.join(POINT);
        let described: Described =
            read_json(&file).with_context(|| format!("{} cannot be read", file.display()))?;
        Ok(described.description)
    }

    /// The name of its directory.
    pub fn label(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// The directory with the service's files.
    pub fn files(&self) -> PathBuf {
        self.path.join(FILES)
    }

    pub(crate) fn tree(&self) -> io::Result<Tree> {
        let cannot_open = |error: io::Error| io::Error::new(error.kind(), format!("`{FILES}`: {error}"));
        Tree::open(&self.files()).map_err(cannot_open)
    }

    /// The state that it has.
    pub fn mark(&self) -> Mark {
        self.point.mark
    }

    /// The name of the group.
    pub fn name(&self) -> &str {
        &self.point.name
    }

    /// The id of the group.
    pub fn group(&self) -> Id {
        self.point.group
    }

    /// # Errors
    /// If its files have to be counted, and cannot be read.
    pub fn size(&self) -> io::Result<Size> {
        self.point.size.map_or_else(|| Ok(Size::of(&Inventory::of(&self.tree()?)?)), Ok)
    }

    /// Without them, nobody can notice damage in this copy.
    pub fn has_checksums(&self) -> bool {
        self.path.join(CHECKSUMS).exists()
    }

    /// Whether it is the first copy of a chain, and its files have not all been read yet.
    pub(crate) fn awaits_checksums(&self) -> bool {
        self.path.join(UNCHECKED).exists()
    }

    /// The note goes only after the checksums have come, so it is looked at first.
    pub(crate) fn has_lost_checksums(&self) -> bool {
        !self.awaits_checksums() && !self.has_checksums()
    }

    /// Where it differs from its checksums. It fails if the damage is not one of single paths.
    pub(crate) fn flaws(&self, scope: &Scope, reader: &mut ContentReader<'_>) -> io::Result<Vec<Flaw>> {
        let tree = self.tree()?;
        if self.has_lost_checksums() {
            return Err(io::Error::other(LOST_CHECKSUMS));
        }
        Checksums::of(&self.path)?.map_or(Ok(Vec::new()), |checksums| checksums.compare(&tree, scope, reader))
    }

    /// Whether it is as its checksums say at these paths.
    pub(crate) fn is_sound_at(&self, scope: &Scope) -> bool {
        self.flaws(scope, &mut ContentReader::default()).is_ok_and(|flaws| flaws.is_empty())
    }
}

/// These paths and the directories above them, without anything below them.
pub(crate) fn scope_of<'a>(paths: impl IntoIterator<Item = &'a RelativePath>) -> Scope {
    paths.into_iter().map(|path| Region::Bytes(path.clone(), 0..0)).collect()
}
