//! Adds the single files of a description to restored files, each under its whole path.

use std::io;

use anyhow::bail;
use mirror::{Applier, Attributes, Change, Edit, Operation, RelativePath, Tree};
use rustix::fs::FileType;

use crate::archive::Archive;
use crate::description::{Description, Kind, SingleFile};
use crate::selection::Selection;
use crate::store::below_root;

/// At the top of restored files, it lists those that are no part of the mirrored directories.
pub const LIST_OF_SINGLE_FILES: &str = "standby-runner.single-files";

impl Archive {
    /// Returns those that are missing, if that is allowed. A path that the tree has already is left as it is.
    pub(crate) fn add_single_files(
        &self,
        description: &Description,
        wanted: &Selection,
        may_miss: bool,
        tree: &Tree,
    ) -> anyhow::Result<Vec<String>> {
        let mut applier = Applier::new(tree.clone());
        let mut missing = Vec::new();
        let mut list = Vec::new();

        let is_mirrored =
            |file: &SingleFile| description.directories.iter().any(|top| file.path.starts_with(top));
        for file in description.single_files.iter().filter(|file| !is_mirrored(file)) {
            let Some(path) = below_root(&file.path).filter(|path| wanted.touches(path)) else { continue };
            if tree.metadata(&path)?.is_some() {
                continue;
            }
            if !path.parent().map_or(Ok(false), |parent| tree.is_directory(&parent))? {
                missing.push(format!("{path}, which lies behind a symbolic link"));
                continue;
            }

            match self.create(file, description, &path, &mut applier)? {
                Ok(()) if file.kind == Kind::Directory => {}
                Ok(()) => list.extend([b"/", path.as_bytes(), b"\n"].concat()),
                Err(_) if may_miss => {
                    applier.apply(&Change::keeping_time(&path, Operation::Remove))?;
                    missing.push(path.to_string());
                }
                Err(how) => bail!(
                    "the backup's {} is damaged ({how}): choose another time, or add --partial to get all other files",
                    file.path.display()
                ),
            }
        }

        if !list.is_empty() {
            add_list(&list, &mut applier)?;
            tree.sync()?;
        }
        Ok(missing)
    }

    /// The inner error says how its content is damaged.
    fn create(
        &self,
        file: &SingleFile,
        description: &Description,
        path: &RelativePath,
        applier: &mut Applier,
    ) -> io::Result<Result<(), &'static str>> {
        let mut apply = |operation: Operation<'_>| applier.apply(&Change::keeping_time(path, operation));
        let (kind, target) = match &file.kind {
            Kind::Directory => (FileType::Directory, &b""[..]),
            Kind::Link(target) => (FileType::Symlink, target.as_os_str().as_encoded_bytes()),
            Kind::File { .. } => (FileType::RegularFile, &b""[..]),
        };
        let SingleFile { mode, uid, gid, .. } = *file;
        apply(Operation::Create {
            mode: kind.as_raw_mode() | mode & 0o7777,
            umask: 0,
            uid,
            gid,
            device: 0,
            target,
        })?;

        let Kind::File { sha256 } = &file.kind else { return Ok(Ok(())) };
        let mut offset = 0;
        let mut append = |data: &[u8]| {
            let written = apply(Operation::Edit(Edit::Write { offset, data }));
            offset += data.len() as u64;
            written
        };
        let verdict = match description.inline.get(sha256) {
            Some(content) => Ok(append(content)?),
            None => self.read_content(sha256, append)?.map(drop),
        };

        // A write clears the set-id bits.
        apply(Operation::Edit(Edit::Set(Attributes { mode: Some(mode), ..Attributes::default() })))?;
        Ok(verdict)
    }
}

fn add_list(list: &[u8], applier: &mut Applier) -> io::Result<()> {
    let path = RelativePath::new(LIST_OF_SINGLE_FILES.as_bytes()).ok_or(io::ErrorKind::InvalidInput)?;
    let uid = rustix::process::geteuid().as_raw();
    let gid = rustix::process::getegid().as_raw();
    let mode = FileType::RegularFile.as_raw_mode() | 0o600;

    let create = Operation::Create { mode, umask: 0, uid, gid, device: 0, target: b"" };
    let write = Operation::Edit(Edit::Write { offset: 0, data: list });
    [create, write]
        .into_iter()
        .try_for_each(|operation| applier.apply(&Change::keeping_time(&path, operation)))
}
