//! The subcommands that write and read backups.

use std::time::Duration;

use daemon::settings::{Argument, Kind, Setting, Subcommand, Uses};

use super::{AT, OPTIONS, PARTIAL, USES_GROUP_AND_COPY, option, setting, subcommand};

const FOLLOWING: &str = "With --follow";

pub(super) const BACKUP: Subcommand = Subcommand {
    uses: USES_GROUP_AND_COPY,
    settings: &[
        option(
            "share-with",
            Kind::Path,
            "An earlier backup on the same file system. Unchanged files become hard links to it, and only \
             the differences are fetched",
        ),
        option(
            "follow",
            Kind::Switch,
            "Keep running and record every change, so that any second can be restored. `join --backup` runs \
             this as a unit",
        ),
        Setting::new(
            "machines",
            Kind::Texts,
            "Address of any machine of the group; the backup learns the other addresses from it",
        )
        .flag("machine")
        .value_name("HOST:PORT")
        .group(FOLLOWING)
        .at_start(),
        setting("keep-changes", Kind::DURATION, FOLLOWING, "How far back every second can be restored")
            .default("48h")
            .at_start(),
        setting(
            "keep-days",
            Kind::Integer { min: 0, max: 36_500 },
            FOLLOWING,
            "Number of days for which a daily copy is kept",
        )
        .default("30")
        .at_start(),
        setting(
            "copy-every",
            Kind::Duration { min: Duration::from_secs(1), max: Duration::from_secs(86_400) },
            FOLLOWING,
            "How often the backup makes a plain copy of the files, and compares it with the primary",
        )
        .default("24h")
        .at_start(),
    ],
    arguments: &[Argument::required(
        "dir",
        "A new or empty directory for the backup. With --follow, it may hold a backup to continue",
    )],
    ..subcommand("backup", "Back up the files while the service runs: once, or continuously with --follow")
};

pub(super) const RESTORE: Subcommand = Subcommand {
    uses: Uses::only(&[&["id"]]),
    settings: &[
        option(
            "list",
            Kind::Switch,
            "List the times that can be restored; this is also what `restore` does without flags",
        ),
        option("verify", Kind::Switch, "Read all of the backup's data now, and fail if any is damaged"),
        AT,
        option("into", Kind::Path, "A new or empty directory for the restored files").value_name("DIR"),
        option("path", Kind::Texts, "Restore only this file or directory, by its path on the server")
            .value_name("PATH"),
        PARTIAL,
        Setting::new("backup-dir", Kind::Path, "The backup's directory")
            .flag("from")
            .env("STANDBY_RUNNER_BACKUP_DIR")
            .value_name("DIR")
            .default_note("the directory given to join --backup")
            .group(OPTIONS),
    ],
    ..subcommand("restore", "Restore the files from a backup into a directory, as they were at a given time")
};
