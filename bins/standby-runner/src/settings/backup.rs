//! The subcommands that write and read backups.

use std::time::Duration;

use daemon::settings::{Argument, Kind, Setting, Subcommand, Uses};

use super::{AT, OPTIONS, USES_GROUP_AND_COPY, option, setting, subcommand};

const FOLLOWING: &str = "With --follow";

pub(super) const BACKUP: Subcommand = Subcommand {
    uses: USES_GROUP_AND_COPY,
    settings: &[
        option(
            "share-with",
            Kind::Path,
            "An earlier backup on the same file system: link to its unchanged files, and fetch only what differs",
        ),
        option(
            "follow",
            Kind::Switch,
            "Go on for good, and keep every second; `join --backup` starts this as a unit",
        ),
        Setting::new("machines", Kind::Texts, "A machine of the group, which tells the backup of the others")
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
            "For how many days one copy a day is kept",
        )
        .default("30")
        .at_start(),
        setting(
            "copy-every",
            Kind::Duration { min: Duration::from_secs(1), max: Duration::from_secs(86_400) },
            FOLLOWING,
            "Time between two plain copies, each of which is compared with the primary",
        )
        .default("24h")
        .at_start(),
    ],
    arguments: &[Argument::required(
        "dir",
        "A new or empty directory; with --follow, also that of the backup so far",
    )],
    ..subcommand("backup", "Copy the files as they are at one moment, or follow them, while clients work")
};

pub(super) const RESTORE: Subcommand = Subcommand {
    uses: Uses::only(&[&["id"]]),
    settings: &[
        option("list", Kind::Switch, "Show which times can be restored, as without any flag"),
        AT,
        option("into", Kind::Path, "A new or empty directory for the files").value_name("DIR"),
        Setting::new("backup-dir", Kind::Path, "The backup's directory")
            .flag("from")
            .env("STANDBY_RUNNER_BACKUP_DIR")
            .value_name("DIR")
            .default_note("that of join --backup")
            .group(OPTIONS),
    ],
    ..subcommand("restore", "Write the files of any second in a backup into a directory")
};
