//! How a follower takes a new description of the service, and lets go of the contents that no state needs.

use std::io::{self, Write};

use crate::description::{Content, Description};
use crate::follower::Follower;

impl Follower {
    /// Notes what a machine needs to run the service from now on. `fetch` writes each content that the backup lacks.
    ///
    /// # Errors
    /// If a content cannot be fetched or stored. Without a single file, the last description stays. Without an image,
    /// this one counts all the same, since its owner can build that again.
    pub fn describe(
        &self,
        mut description: Description,
        mut fetch: impl FnMut(Content, &mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        self.check_is_in_place()?;
        let mut described = self.described.lock();
        let blame =
            |name: String| move |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));

        for (path, key) in description.regular_files().filter(|(_, key)| !self.archive.has_content(key)) {
            let added = self.archive.add_content(key, |file| fetch(Content::File(path.clone()), file));
            added.map_err(blame(path.display().to_string()))?;
        }

        let mut failure = None;
        description.images.retain(|image| {
            let key = image.key();
            let mut add =
                || self.archive.add_content(&key, |file| fetch(Content::Image(image.clone()), file));
            let kept = if self.archive.has_content(&key) { Ok(()) } else { add() };
            kept.map_err(blame(format!("the image {}", image.name)))
                .map_err(|error| failure = Some(error))
                .is_ok()
        });

        *described = description.keys();
        self.tip.lock().description = Some(description.to_text()?);
        failure.map_or(Ok(()), Err)
    }

    /// Whether a content of the last description is damaged, so that the next one should fetch it again.
    pub fn needs_content(&self) -> bool {
        let notes = self.archive.damaged_contents();
        !notes.is_empty()
            && self.described.try_lock().is_some_and(|keys| notes.iter().any(|key| keys.contains(key)))
    }

    /// If it is in doubt, it keeps them until more has expired.
    pub(crate) fn delete_unneeded_contents(&self) -> anyhow::Result<()> {
        // If the lock is taken, another thread is storing contents that no description names yet.
        let Some(described) = self.described.try_lock() else { return Ok(()) };

        let mut needed = self.archive.needed_contents()?;
        needed.keys.extend(described.iter().cloned());
        if needed.is_complete {
            self.archive.delete_contents_except(&needed.keys)?;
        }
        Ok(())
    }
}
