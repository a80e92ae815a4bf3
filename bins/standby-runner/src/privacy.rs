//! Keeps the service's data and the group's secret from those who could not read them before.
//!
//! A copy has the modes of the service's files, but not always those of the directories above them. Those are often
//! all that keeps other users out, as with a Docker volume.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use daemon::private::Audience;
use rustix::process::geteuid;
use supervise::User;
use terminal_text::word;

use crate::layout::Layout;

const GROUP_READS: u32 = 0o040;

/// What is wrong, if other users can enter a state directory. It blocks.
pub(crate) fn exposure_of_state_dir(state_dir: &Path) -> Option<String> {
    let real = state_dir.canonicalize().ok()?;
    (Audience::of(real.ancestors()) > Audience::Owner).then(|| {
        format!(
            "other users can enter the state directory {}, and so may read the service's files: run `chmod 700 {}`, or \
             use a directory of its own",
            real.display(),
            word(&real)
        )
    })
}

/// Whether a plain copy of `data` would be open to more users than the service's own directories are. It blocks.
pub(crate) fn relies_on_parents(layout: &Layout, data: &Path) -> bool {
    layout.places().iter().any(|place| {
        // The place itself is not looked at, since the mount may hang.
        let top = data.join(layout.in_copy(place).unwrap_or_default());
        let of_original = Audience::of(place.ancestors().skip(1));
        let of_copy = Audience::of(top.ancestors().take_while(|above| above.starts_with(data)));
        of_original < of_copy
    })
}

/// The real path of the secret's file, if a command of this user could read it, and this runner can prevent that. Only
/// root can hide a file.
pub(crate) fn secret_to_hide(secret_file: &Path, user: Option<&User>) -> Option<PathBuf> {
    let real = secret_file.canonicalize().ok().filter(|_| geteuid().is_root())?;
    let file = real.metadata().ok()?;

    let may_read = |user: &User| {
        user.uid == file.uid() || user.is_in_group(file.gid()) && file.mode() & GROUP_READS != 0
    };
    user.is_none_or(may_read).then_some(real)
}
