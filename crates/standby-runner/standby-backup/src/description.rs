//! What a backup keeps beside the service's files, so that another machine can run the service. No I/O.
//!
//! It only names the contents of single files and images. Each of those is [stored](crate::store) once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

/// It is stored, so a new field needs a default.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Description {
    /// The settings, the packages and the accounts, which only the installer reads.
    pub installer: String,
    /// Files outside the mirrored directories, such as units and keys, each after the directories above it.
    pub single_files: Vec<SingleFile>,
    /// The mirrored directories. A single file in one of them only stands in until the data is there.
    pub directories: Vec<PathBuf>,
    /// Those that no registry has.
    pub images: Vec<Image>,
    /// The address at which the backup has found the primary. Behind a NAT, that does not know it.
    pub reached_at: Option<String>,
    /// Only the directories above the service's own keep other users from its files, so a plain copy needs a private
    /// place too.
    #[serde(default)]
    pub relies_on_parents: bool,
    /// Contents that version 0.5 has put into the description itself, by their checksums.
    #[serde(skip)]
    pub inline: BTreeMap<String, Vec<u8>>,
}

/// One path on the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleFile {
    /// An absolute one.
    pub path: PathBuf,
    /// Without the type.
    pub mode: u32,
    /// The id of its user on the server.
    pub uid: u32,
    /// The id of the file's group.
    pub gid: u32,
    /// What it is.
    pub kind: Kind,
}

/// The type of a [`SingleFile`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// It is only listed for its owner and its mode.
    Directory,
    /// A symbolic link to this path.
    Link(PathBuf),
    /// A regular file.
    File {
        /// The checksum of the content, in hexadecimal.
        sha256: String,
    },
}

/// An image of a compose project.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// As the project names it.
    pub name: String,
    /// Equal for equal images, in hexadecimal.
    pub fingerprint: String,
}

impl Image {
    /// What its content is stored under. That has its name in it, so one image with two names is stored twice.
    pub fn key(&self) -> String {
        format!("image-{}-{:016x}", self.fingerprint, XxHash3_64::oneshot(self.name.as_bytes()))
    }
}

/// Something that a description names, and that a backup has to fetch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Content {
    /// The content of the single file at this path.
    File(PathBuf),
    /// What `docker save` writes.
    Image(Image),
}

impl Description {
    /// Version 0.5 has stored only the installer's part.
    pub fn parse(text: String) -> Self {
        serde_json::from_str(&text).unwrap_or_else(|_| Self { installer: text, ..Self::default() })
    }

    /// What [`Self::parse`] reads.
    ///
    /// # Errors
    /// If a path is not UTF-8.
    pub fn to_text(&self) -> serde_json::Result<String> {
        serde_json::to_string(self)
    }

    /// Each regular file with the key of its content.
    pub fn regular_files(&self) -> impl Iterator<Item = (&PathBuf, &String)> {
        self.single_files.iter().filter_map(|file| match &file.kind {
            Kind::File { sha256 } => Some((&file.path, sha256)),
            Kind::Directory | Kind::Link(_) => None,
        })
    }

    /// The keys of all contents that it names.
    pub(crate) fn keys(&self) -> BTreeSet<String> {
        let of_files = self.regular_files().map(|(_, key)| key.clone());
        of_files.chain(self.images.iter().map(Image::key)).collect()
    }
}
