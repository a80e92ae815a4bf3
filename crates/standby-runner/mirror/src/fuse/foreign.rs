//! Other mounts that take the service's writes away from ours. No I/O.

use std::path::Path;

use super::table::MountInfo;

/// Whether its path no longer leads to this mount, because another lies over it or over a directory above it.
pub fn is_covered(mount: &MountInfo, table: &[MountInfo]) -> bool {
    cover_of(mount, table).is_some()
}

/// A mount in or over the directory at which `ours` are mounted. Propagation can put several of ours at one path, of
/// which all but one are hidden.
pub(super) fn foreign_mount<'a>(ours: &[&'a MountInfo], table: &'a [MountInfo]) -> Option<&'a MountInfo> {
    let Some(visible) = ours.iter().find(|mount| !is_covered(mount, table)) else {
        return cover_of(ours.first()?, table);
    };

    let is_inside = |other: &MountInfo| bases_of(other, table).any(|base| base.id == visible.id);
    table.iter().find(|other| other.name != visible.name && !other.is_read_only && is_inside(other))
}

fn cover_of<'a>(mount: &'a MountInfo, table: &'a [MountInfo]) -> Option<&'a MountInfo> {
    let on_top = table.iter().find(|other| other.parent == mount.id && other.path == mount.path);

    // A process does not see what is mounted over its root.
    let hides = |other: &MountInfo, hidden: &MountInfo| {
        let is_above = other.path != hidden.path && hidden.path.starts_with(&other.path);
        other.parent == hidden.parent && is_above && other.path != Path::new("/")
    };
    let mut way = std::iter::once(mount).chain(bases_of(mount, table));
    on_top.or_else(|| way.find_map(|hidden| table.iter().find(|other| hides(other, hidden))))
}

/// The mount on which this one lies, the one on which that lies, and so on.
fn bases_of<'a>(mount: &'a MountInfo, table: &'a [MountInfo]) -> impl Iterator<Item = &'a MountInfo> {
    let base = |mount: &&MountInfo| table.iter().find(|other| other.id == mount.parent);
    std::iter::successors(base(&mount), base).take(table.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuse::table::parse;

    /// Ours has the id 9, and lies on a disk at `/var`. Each row has an id, a parent, a path and the options.
    fn foreign_among(rows: &[(u32, u32, &str, &str)]) -> Option<u32> {
        let usual = [(1, 0, "/", "rw"), (2, 1, "/var", "rw"), (9, 2, "/var/lib/wiki", "rw")];
        let mount = |(id, parent, path, options): &(u32, u32, &str, &str)| {
            parse(format!("{id} {parent} 0:{id} / {path} {options} - ext4 disk{id} rw").as_bytes()).unwrap()
        };

        let table: Vec<MountInfo> = usual.iter().chain(rows).map(mount).collect();
        foreign_mount(&[&table[2]], &table).map(|found| found.id)
    }

    #[test]
    fn a_mount_in_over_or_above_ours_is_foreign() {
        assert_eq!(foreign_among(&[(10, 9, "/var/lib/wiki/uploads", "rw")]), Some(10));
        assert_eq!(foreign_among(&[(10, 9, "/var/lib/wiki", "ro")]), Some(10));
        assert_eq!(foreign_among(&[(10, 2, "/var/lib", "rw")]), Some(10));
        assert_eq!(foreign_among(&[(10, 2, "/var", "rw")]), Some(10));
        assert_eq!(
            foreign_among(&[(10, 9, "/var/lib/wiki/iso", "ro"), (11, 10, "/var/lib/wiki/iso/a", "rw")]),
            Some(11)
        );
    }

    #[test]
    fn a_mount_that_takes_no_write_is_not() {
        assert_eq!(foreign_among(&[(10, 2, "/var/lib/wiki-2", "rw")]), None);
        assert_eq!(foreign_among(&[(10, 9, "/var/lib/wiki/iso", "ro")]), None);
        assert_eq!(foreign_among(&[(3, 2, "/var/lib/wiki/uploads", "rw")]), None, "ours hides it");
        assert_eq!(foreign_among(&[(3, 1, "/var/lib", "rw")]), None, "the disk at /var hides it");
    }
}
