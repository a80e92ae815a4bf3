//! Writes the files of one state into a directory.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use mirror::{Applier, Attributes, Change, ContentReader, Edit, Operation, RelativePath, Scope, Tree};

use crate::archive::Archive;
use crate::checksums::{Checksums, Flaw, flaws_in_words};
use crate::copy::{Copy, LOST_CHECKSUMS, scope_of};
use crate::description::Description;
use crate::faults::Part;
use crate::log::Depth;
use crate::losses::{Effect, Losses};
use crate::moment::Clock;
use crate::replay::ReplayError;
use crate::selection::{Selection, pair_in, reach_of};
use crate::timeline::State;
use crate::{disk, place};

/// With more renames and links in a day, all files are restored to get some.
const MOST_PAIRS: usize = 1_000_000;

/// What is wanted of a state.
#[derive(Debug, Default)]
pub struct Request {
    /// Each with everything below it. Without any, all files are restored.
    pub paths: Vec<RelativePath>,
    /// What cannot be restored is left out, instead of ending the restore.
    pub is_partial: bool,
    /// [`Archive::restore_as`] adds its single files.
    pub description: Description,
}

/// What the owner should know of a restore that has succeeded.
#[derive(Debug, Default)]
pub struct Restored {
    /// What a partial one has left out, each in a few words.
    pub missing: Vec<String>,
    /// Sentences without their full stop.
    pub remarks: Vec<String>,
}

impl Archive {
    /// Fills an empty directory with real copies of the files, and syncs it. If the state's own copy is damaged, it
    /// begins at an earlier one, as long as the changes from there are kept.
    ///
    /// # Errors
    /// If the backup is damaged, or the files cannot be written. The directory then holds a part of them.
    pub fn restore(
        &self,
        state: &State,
        request: &Request,
        tree: &Tree,
        clock: &Clock,
    ) -> anyhow::Result<Restored> {
        let restoring = Restoring { archive: self, state, request, tree, clock };
        let own = restoring.begin_at(&state.copy)?;
        let Some(damage) = own.damage() else { return restoring.finish(own) };

        let label = state.copy.label();
        let flawed = own.flawed_part();
        ensure!(
            own.flaws.is_err() || !state.copy.is_sound_at(&flawed),
            "the restored files differ from the backup's ({damage}): restore as root, and onto a file system that keeps \
             owners and modes"
        );
        if !self.is_damaged(&state.copy) {
            self.note(Part::Copy(label.clone()), Some(damage.clone()));
        }

        for earlier in self.earlier_copies(state)?.iter().filter(|earlier| earlier.is_sound_at(&flawed)) {
            let begun = restoring.begin_at(earlier)?;
            if begun.damage().is_none()
                && let Ok(mut restored) = restoring.finish(begun)
            {
                restored
                    .remarks
                    .push(format!("The copy {label} is damaged ({damage}), so an earlier one was used"));
                return Ok(restored);
            }
        }

        let rest = if own.has_lost_checksums { "its files unchecked" } else { "all other files" };
        ensure!(
            request.is_partial,
            "the copy {label} is damaged ({damage}): choose a time of another copy, or add --partial to get {rest}"
        );
        restoring.finish(restoring.begin_at(&state.copy)?)
    }

    /// Those from which the changes lead to this state, the latest first.
    fn earlier_copies(&self, state: &State) -> anyhow::Result<Vec<Copy>> {
        let mut earlier = Vec::new();
        let mut reached = state.copy.point.next_change;

        for copy in self.copies()?.usable.into_iter().rev() {
            if copy.point.next_change >= reached {
                continue;
            }
            if self.walk(&copy, Some(reached), Depth::Marks, |_| {}).last.end != reached {
                break;
            }
            reached = copy.point.next_change;
            earlier.push(copy);
        }
        Ok(earlier)
    }

    /// Like [`Self::restore`], for a directory that need not exist. It gets its name last, so that half a state is
    /// never taken for a whole one.
    ///
    /// # Errors
    /// Also if the directory has files, or the state lacks one of the wanted paths.
    pub fn restore_as(
        &self,
        state: &State,
        request: &Request,
        target: &Path,
        clock: &Clock,
    ) -> anyhow::Result<Restored> {
        let shown = target.display();
        let is_free = !target.exists() || target.read_dir().is_ok_and(|mut entries| entries.next().is_none());
        ensure!(is_free, "{shown} is not an empty directory, and nothing is overwritten: name a new one");
        ensure!(
            !is_in_use(target),
            "{shown} cannot be replaced, since it is in use: name a new directory inside it"
        );

        let cannot_create = || format!("cannot create {shown}");
        let name = target.file_name().with_context(cannot_create)?;
        let parent = place::create_parent(target, request.description.relies_on_parents)?;
        let partial =
            parent.entry(Path::new(name).with_added_extension(format!("partial-{}", std::process::id())));
        let tree =
            partial.create_private_directory().and_then(|new| Tree::of(&new)).with_context(cannot_create)?;

        let restore = || {
            let mut restored = self.restore(state, request, &tree, clock)?;
            let wanted = Selection::of(&request.paths);
            restored.missing.extend(self.add_single_files(
                &request.description,
                &wanted,
                request.is_partial,
                &tree,
            )?);

            if restored.missing.is_empty() {
                check_has_paths(&tree, &request.paths)?;
            }
            disk::rename_entry(&partial, &parent.entry(name))
                .with_context(|| format!("cannot replace {shown}"))?;
            Ok(restored)
        };
        restore().inspect_err(|_| drop(disk::remove_tree(&target.with_file_name(partial.name()))))
    }
}

struct Restoring<'a> {
    archive: &'a Archive,
    state: &'a State,
    request: &'a Request,
    tree: &'a Tree,
    clock: &'a Clock,
}

/// The files of one copy are in the target.
struct Begun<'a> {
    copy: &'a Copy,
    needed: Selection,
    writer: Writer,
    /// An error if the damage is not one of single paths.
    flaws: io::Result<Vec<Flaw>>,
    has_lost_checksums: bool,
}

impl Begun<'_> {
    fn damage(&self) -> Option<String> {
        match &self.flaws {
            Ok(_) if self.has_lost_checksums => Some(LOST_CHECKSUMS.to_owned()),
            Ok(flaws) => (!flaws.is_empty()).then(|| flaws_in_words(flaws)),
            Err(error) => Some(error.to_string()),
        }
    }

    fn flawed_part(&self) -> Scope {
        let root = RelativePath::root();
        scope_of(self.flaws.iter().flatten().map(|flaw| &flaw.path).chain([&root]))
    }
}

impl Restoring<'_> {
    fn begin_at<'a>(&self, copy: &'a Copy) -> anyhow::Result<Begun<'a>> {
        let needed = self.needed_of(copy)?;
        let scope = needed.scope();
        let mut writer = Writer::emptying(self.tree, self.request.is_partial).map_err(cannot_write)?;

        let mut refusal = None;
        let copied = copy.tree().and_then(|source| {
            mirror::copy_part(&source, scope.clone(), |change| {
                writer
                    .apply(change)
                    .inspect_err(|error| refusal = Some(io::Error::new(error.kind(), error.to_string())))
            })
        });
        if let Some(error) = refusal {
            return Err(cannot_write(error));
        }

        let flaws = copied.and_then(|unreadable| match (Checksums::of(&copy.path)?, unreadable.first()) {
            (Some(checksums), _) => checksums.compare(self.tree, &scope, &mut ContentReader::default()),
            (None, Some(path)) => Err(io::Error::other(format!("{path} cannot be read"))),
            (None, None) => Ok(Vec::new()),
        });

        let has_lost_checksums = self.archive.are_checksums_missing(copy);
        match flaws {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(cannot_write(error)),
            flaws => Ok(Begun { copy, needed, writer, flaws, has_lost_checksums }),
        }
    }

    fn needed_of(&self, copy: &Copy) -> anyhow::Result<Selection> {
        let wanted = Selection::of(&self.request.paths);
        if wanted.is_everything() {
            return Ok(wanted);
        }

        let mut pairs = Vec::new();
        let mut reached = wanted.scope();
        self.replay_from(copy, |change| {
            pairs.extend(pair_in(change).filter(|_| pairs.len() < MOST_PAIRS));
            reached.extend(reach_of(change));
            Ok(())
        })?;

        // A copy that cannot be read is dealt with when it is copied.
        pairs.extend(copy.tree().and_then(|tree| mirror::hard_links(&tree, reached)).unwrap_or_default());
        Ok(if pairs.len() < MOST_PAIRS { wanted.widened_by(pairs) } else { Selection::of(&[]) })
    }

    fn finish(&self, Begun { copy, needed, mut writer, flaws, .. }: Begun<'_>) -> anyhow::Result<Restored> {
        let mut restored = Restored::default();
        let flaws = flaws.map_err(|error| {
            anyhow!(
                "nothing shows which files of the copy {} are sound ({error}): choose a time of another copy, or take \
                 what you need from {}",
                copy.label(),
                copy.files().display()
            )
        })?;

        let mut losses = self.leave_out(&flaws, &mut writer, &mut restored).map_err(cannot_write)?;
        let mut apply = |change: &Change<'_>| match needed.touches(&change.path).then(|| losses.meet(change))
        {
            None | Some(Effect::Skip) => Ok(()),
            Some(Effect::Apply) => writer.apply(change),
            Some(Effect::Move { from, to }) => {
                writer.apply(&Change::keeping_time(&from, Operation::Rename { to, flags: 0 }))
            }
            Some(Effect::Remove(paths)) => paths.iter().try_for_each(|path| writer.remove(path)),
        };
        add_sockets(&copy.point.sockets, &mut apply).map_err(cannot_write)?;
        self.replay_from(copy, apply)?;

        let wanted = Selection::of(&self.request.paths);
        if !wanted.is_everything() {
            mirror::remove_unless(self.tree, |path| wanted.touches(path)).map_err(cannot_write)?;
        }
        self.tree.sync().map_err(cannot_write)?;

        restored.missing.extend(losses.0.keys().filter(|path| wanted.touches(path)).map(ToString::to_string));
        if writer.has_lost_attributes {
            restored.missing.push("all extended attributes and ACLs".to_owned());
        }
        if !copy.has_checksums() {
            restored
                .remarks
                .push(format!("The copy {} has no checksums, so damage in it is not noticed", copy.label()));
        }

        let disputes = self.archive.disputes()?.into_iter().filter(|dispute| wanted.touches(&dispute.path));
        let doubts = disputes.map(|dispute| dispute.in_brief()).chain(copy.old_doubt());
        restored.remarks.extend(doubts.map(|doubt| format!("Take care: {doubt}")));
        Ok(restored)
    }

    /// Removes the damaged files. A directory with a wrong owner or mode stays, since its files may be sound. So does
    /// a file that the checksums lack, since it may be they that are damaged.
    fn leave_out(&self, flaws: &[Flaw], writer: &mut Writer, restored: &mut Restored) -> io::Result<Losses> {
        let mut losses = Losses::default();
        for Flaw { path, expected, .. } in flaws {
            if expected.is_none() {
                restored
                    .remarks
                    .push(format!("{path} has no checksum, and may be damaged or not the service's"));
                continue;
            }
            if self.tree.is_directory(path)? {
                restored.missing.push(format!("the owner or the mode of {path}"));
                continue;
            }

            let identity = self.tree.metadata(path)?.map(|found| found.ino());
            losses.0.insert(path.clone(), identity);
            writer.remove(path)?;
        }
        Ok(losses)
    }

    fn replay_from(
        &self,
        copy: &Copy,
        apply: impl FnMut(&Change<'_>) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        self.archive.replay(copy.point.next_change, self.state.end, apply).map_err(|error| match error {
            ReplayError::Disk(error) => cannot_write(error),
            ReplayError::Damage(what, reached) => {
                let good = reached.unwrap_or(copy.mark()).second();
                anyhow!(
                    "{what}; the last good time before it is '{}', which --at restores",
                    self.clock.show(good)
                )
            }
        })
    }
}

/// The only writer of the target.
struct Writer {
    applier: Applier,
    may_lose_attributes: bool,
    has_lost_attributes: bool,
}

impl Writer {
    /// An earlier attempt may have filled the tree, and opened it to the service's user.
    fn emptying(tree: &Tree, may_lose_attributes: bool) -> io::Result<Self> {
        let mut applier = Applier::new(tree.clone());
        let uid = rustix::process::geteuid().as_raw();
        let private = Attributes { mode: Some(0o700), uid: Some(uid), ..Attributes::default() };

        for edit in [Edit::ClearXattrs, Edit::Set(private)] {
            applier.apply(&Change::keeping_time(&RelativePath::root(), Operation::Edit(edit)))?;
        }
        mirror::remove_unless(tree, |_| false)?;
        Ok(Self { applier, may_lose_attributes, has_lost_attributes: false })
    }

    fn apply(&mut self, change: &Change<'_>) -> io::Result<()> {
        let is_attribute =
            matches!(change.operation, Operation::Edit(Edit::SetXattr { .. } | Edit::RemoveXattr { .. }));

        match self.applier.apply(change) {
            Err(error)
                if is_attribute && self.may_lose_attributes && error.kind() == io::ErrorKind::Unsupported =>
            {
                self.has_lost_attributes = true;
                Ok(())
            }
            applied => applied,
        }
    }

    fn remove(&mut self, path: &RelativePath) -> io::Result<()> {
        self.applier.apply(&Change::keeping_time(path, Operation::Purge))
    }
}

fn cannot_write(error: io::Error) -> anyhow::Error {
    let advice = match error.kind() {
        io::ErrorKind::PermissionDenied => "run this as root",
        io::ErrorKind::Unsupported => {
            "choose another file system, or add --partial to go without extended attributes"
        }
        _ if mirror::is_full(&error) => "make room on the disk",
        _ => "check both disks",
    };
    anyhow!("cannot restore {error}: {advice}")
}

fn check_has_paths(tree: &Tree, paths: &[RelativePath]) -> anyhow::Result<()> {
    for path in paths {
        if tree.metadata(path)?.is_none() {
            bail!(
                "the backup has no {path} at that time: check the path, or choose an earlier time with --at"
            );
        }
    }
    Ok(())
}

/// Whether it is a mount point, or the directory of the shell that has called this.
fn is_in_use(directory: &Path) -> bool {
    let is_mount_point = mirror::mounts().is_ok_and(|mounts| mounts.iter().any(|(_, at)| at == directory));
    is_mount_point || std::env::current_dir().is_ok_and(|current| current == directory)
}

/// A later change may name a socket, which an archiver has left out of the copy.
fn add_sockets(changes: &[Vec<u8>], apply: &mut impl FnMut(&Change<'_>) -> io::Result<()>) -> io::Result<()> {
    for encoded in changes {
        match apply(&Change::decode(encoded)?) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            applied => applied?,
        }
    }
    Ok(())
}
