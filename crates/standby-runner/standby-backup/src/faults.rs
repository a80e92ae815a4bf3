//! What is known to be wrong with a backup. Each damaged part has a note in the directory `damage`. The notes outlast
//! a restart, and let the follower and `restore` see what the other has found.

use std::collections::BTreeMap;
use std::{fs, io};

use safe_path::Entry;

use crate::archive::Archive;
use crate::copy::Copy;
use crate::disk;

const DAMAGE: &str = "damage";
/// Version 0.5 has put it into a copy that differed from the primary's files, whichever of them was right.
const CONDEMNED: &str = "damaged";

/// A part of a backup that is damaged as one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// The copy with this label.
    Copy(String),
    /// The changes after that copy.
    Changes(String),
    /// Those changes can be read, but do not fit the copy.
    Replay(String),
    /// The content of a single file or an image, by its key.
    Stored(String),
}

impl Part {
    fn file_name(&self) -> String {
        match self {
            Self::Copy(label) => format!("copy-{label}"),
            Self::Changes(label) => format!("changes-{label}"),
            Self::Replay(label) => format!("replay-{label}"),
            Self::Stored(key) => format!("stored-{key}"),
        }
    }

    fn of_file(name: &str) -> Option<Self> {
        let (kind, label) = name.split_once('-').filter(|_| !name.ends_with(".new"))?;
        let part = match kind {
            "copy" => Self::Copy,
            "changes" => Self::Changes,
            "replay" => Self::Replay,
            "stored" => Self::Stored,
            _ => return None,
        };
        Some(part(label.to_owned()))
    }

    fn in_words(&self, what: &str) -> String {
        match self {
            Self::Copy(label) => format!(
                "the copy {label} is damaged ({what}): check the disk; unless the backup repairs it, delete that copy to \
                 give its day up"
            ),
            Self::Changes(label) | Self::Replay(label) => format!(
                "the changes after the copy {label} are damaged ({what}): check the disk; some seconds up to the next \
                 copy are lost, and this ends when they expire"
            ),
            Self::Stored(key) => format!(
                "the single file or image {key} is damaged ({what}): check the disk; the backup fetches it again if the \
                 server still has it, and otherwise this ends when it expires"
            ),
        }
    }
}

pub(crate) type Notes = BTreeMap<Part, String>;

impl Copy {
    /// Why version 0.5 has doubted it, if it has.
    pub(crate) fn old_doubt(&self) -> Option<String> {
        let file = self.path.join(CONDEMNED);
        let what = fs::read_to_string(&file).ok()?;
        Some(format!(
            "in the copy {}, {what}, and either version may be the good one: compare them, and delete {}",
            self.label(),
            file.display()
        ))
    }
}

impl Archive {
    /// Records what was found in a part: its damage, or `None` if it is sound.
    pub(crate) fn note(&self, part: Part, damage: Option<String>) {
        let directory = self.directory.join(DAMAGE);
        let file = directory.join(part.file_name());
        let mut unsaved = self.memory.unsaved_notes.lock();

        let Some(what) = damage else {
            unsaved.remove(&part.file_name());
            let _ = Entry::at(&file).and_then(|note| note.remove());
            return;
        };
        if fs::read_to_string(&file).is_ok_and(|known| known == what) {
            return;
        }

        // The disk that has the damage may well refuse the note.
        let saved =
            disk::create_directory(&directory).and_then(|()| disk::write_durably(&file, what.as_bytes()));
        if saved.is_err() {
            unsaved.insert(part.file_name(), what);
        }
    }

    pub(crate) fn notes(&self) -> io::Result<Notes> {
        let unsaved = self.memory.unsaved_notes.lock().clone();
        let mut notes: Notes =
            unsaved.into_iter().filter_map(|(name, what)| Some((Part::of_file(&name)?, what))).collect();

        for file in disk::entries(&self.directory.join(DAMAGE))? {
            let part = file.file_name().and_then(|name| Part::of_file(name.to_str()?));
            match (part, fs::read_to_string(&file)) {
                (Some(_), Err(error)) if error.kind() == io::ErrorKind::NotFound => {}
                (Some(part), what) => _ = notes.insert(part, what.unwrap_or_else(|error| error.to_string())),
                (None, _) => {}
            }
        }
        Ok(notes)
    }

    /// Leaves out those whose part has expired, or was deleted.
    fn current_notes(&self, copies: &[Copy]) -> io::Result<Notes> {
        let mut current = Notes::new();
        for (part, what) in self.notes()? {
            if self.has_part(&part, copies)? {
                current.insert(part, what);
            }
        }
        Ok(current)
    }

    pub(crate) fn forget_notes_of_lost_parts(&self) -> anyhow::Result<()> {
        let notes = self.notes()?;
        let copies = self.copies()?.usable;
        for part in notes.into_keys() {
            if !self.has_part(&part, &copies)? {
                self.note(part, None);
            }
        }
        Ok(())
    }

    /// What is known to be damaged in this copy, or in the changes after it.
    pub(crate) fn damage_under(&self, copy: &Copy) -> io::Result<Option<String>> {
        let mut notes = self.notes()?;
        let parts = [Part::Copy, Part::Changes, Part::Replay].map(|part| part(copy.label()));
        Ok(parts.iter().find_map(|part| notes.remove(part)))
    }

    fn has_part(&self, part: &Part, copies: &[Copy]) -> io::Result<bool> {
        let index_of = |label: &str| copies.iter().position(|copy| copy.label() == label);
        match part {
            Part::Stored(_) => Ok(true),
            Part::Copy(label) => Ok(index_of(label).is_some()),
            Part::Changes(label) | Part::Replay(label) => match index_of(label) {
                Some(index) => Ok(!self.have_changes_expired(&copies[index], index + 1 == copies.len())?),
                None => Ok(false),
            },
        }
    }

    /// Differs whenever a damage was found or has ended. It costs next to nothing.
    pub fn summary_of_damage(&self) -> Vec<String> {
        let notes = self.notes().unwrap_or_default();
        notes.into_iter().map(|(part, what)| part.in_words(&what)).collect()
    }

    /// Whether this copy is known to be damaged.
    pub fn is_damaged(&self, copy: &Copy) -> bool {
        self.has_note(&Part::Copy(copy.label()))
    }

    pub(crate) fn damaged_contents(&self) -> Vec<String> {
        let key_of = |part| if let Part::Stored(key) = part { Some(key) } else { None };
        self.notes().unwrap_or_default().into_keys().filter_map(key_of).collect()
    }

    pub(crate) fn has_note(&self, part: &Part) -> bool {
        let name = part.file_name();
        self.memory.unsaved_notes.lock().contains_key(&name)
            || self.directory.join(DAMAGE).join(name).exists()
    }

    /// A sentence for each thing that needs a repair or the owner, with what to do. It reads none of the data.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn faults(&self) -> anyhow::Result<Vec<String>> {
        let copies = self.copies()?;
        let notes = self.current_notes(&copies.usable)?;

        let mut faults: Vec<String> = self.disputes()?.iter().map(ToString::to_string).collect();
        faults.extend(copies.unreadable);
        faults.extend(notes.iter().rev().map(|(part, what)| part.in_words(what)));
        faults.extend(copies.usable.iter().filter_map(Copy::old_doubt));
        Ok(faults)
    }
}
