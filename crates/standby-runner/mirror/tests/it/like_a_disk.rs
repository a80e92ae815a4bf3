//! Corners in which a FUSE mount easily differs from a disk.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::mount::{UnmountFlags, unmount};
use testkit::TempDir;

use crate::disk::Disk;
use crate::rig::{Primary, Standby, repeating, shell, tmpfs};

/// Runs the rest of a line as an ordinary user.
const AS_USER: &str = "setpriv --reuid 4321 --regid 4321 --clear-groups";

/// The script must pass in a plain directory too, so that it cannot demand something wrong.
fn passes_as_on_a_disk(script: &str) {
    let primary = Primary::new();
    shell(&TempDir::new(), script);
    primary.mirrored(|| shell(&primary.at, script));
}

/// A script for Python in which `file` has one megabyte, and is mapped as `pages`. The shell of `run` starts
/// first, because a later child would close the file, which writes the pages back.
fn with_mapping(lines: &str) -> String {
    format!(
        "python3 - <<'END'
import mmap, os, subprocess
sh = subprocess.Popen('sh', stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
file = os.open('file', os.O_RDWR | os.O_CREAT)
os.ftruncate(file, 1 << 20)
pages = mmap.mmap(file, 1 << 20)
def run(line):
    print(line, '; echo $?', file=sh.stdin, flush=True)
    assert sh.stdout.readline().strip() == '0', line
{lines}
END"
    )
}

#[test]
fn copies_of_a_sparse_file_have_what_was_written_through_a_mapping() {
    for copy in ["cp file copy", "tar --sparse -c file | tar -xO >copy"] {
        passes_as_on_a_disk(&with_mapping(&format!(
            "pages[500000:500005] = b'entry'\nrun('{copy}; grep -q entry copy')"
        )));
    }
}

#[test]
fn a_time_that_is_set_after_a_mapped_write_stays() {
    for set_time in ["os.utime(file, (1000, 1000))", "run('touch -c -d @1000 file')"] {
        passes_as_on_a_disk(&with_mapping(&format!(
            "pages[:] = b'x' * (1 << 20)\n{set_time}\npages.close()\nassert os.stat('file').st_mtime == 1000"
        )));
    }
}

#[test]
fn a_mapped_write_after_that_sets_a_new_time() {
    passes_as_on_a_disk(&with_mapping(
        "os.utime(file, (1000, 1000))\npages[:1] = b'x'\npages.close()\nassert os.stat('file').st_mtime > 1000",
    ));
}

#[test]
fn no_mtime_is_later_than_its_ctime() {
    let primary = Primary::new();
    let changes =
        ["echo 1 >f", "echo 2 >>f", "touch f", "truncate -s 9 f", "mkdir -p d", "mv f d", "mv d/f ."];
    primary.mirrored(|| {
        for change in changes.iter().cycle().take(70) {
            shell(&primary.at, change);
            for found in [".", "f", "d", "d/f"].iter().flat_map(|name| primary.at.join(name).metadata()) {
                assert!(
                    (found.mtime(), found.mtime_nsec()) <= (found.ctime(), found.ctime_nsec()),
                    "{change}"
                );
            }
        }
    });
}

#[test]
fn directories_that_change_places_on_xfs_keep_equal_times() {
    let disk = Disk::new("xfs", "300M");
    let primary = Primary::prepared(|data| disk.mount(data));
    primary.mirrored(|| {
        shell(&primary.at, "mkdir -p a/one b/two; touch -d @1 a/one b/two");
        renameat_with(CWD, primary.at.join("a/one"), CWD, primary.at.join("b/two"), RenameFlags::EXCHANGE)
            .unwrap();
    });
}

#[test]
fn inherited_acls_can_be_refilled_on_xfs() {
    let disk = Disk::new("xfs", "300M");
    let primary = Primary::prepared(|data| disk.mount_part(data));
    shell(&primary.at, "mkdir d; setfacl -dm u:1:r d; touch d/f");

    let standby = Standby::empty();
    disk.mount_part(&standby.dir);
    standby.refill(&primary, drop);
    standby.assert_mirrors(&primary);
}

#[test]
fn only_root_sees_trusted_attributes() {
    passes_as_on_a_disk(&format!(
        "chmod 755 .; touch f; setfattr -n trusted.a f
         getfattr -m- f | grep trusted.a; test -z \"$({AS_USER} getfattr -m- f 2>&1)\""
    ));
}

#[test]
fn an_acl_clears_the_set_group_id_bit_unless_the_owner_is_in_the_group() {
    passes_as_on_a_disk(&format!(
        "chmod 755 .; touch f; chown 4321:99 f
         chmod 2755 f; setfacl -m u:1:r f; test -g f
         setpriv --reuid 4321 --regid 4321 --groups 99 setfacl -m u:2:r f; test -g f
         {AS_USER} setfacl -m u:3:r f; test ! -g f"
    ));
}

#[test]
fn devices_and_file_capabilities_reach_a_new_standby() {
    let primary = Primary::new();
    primary.mirrored(|| shell(&primary.at, "mknod null c 1 3; seq 9 >ping; setcap cap_net_raw+p ping"));
    Standby::of(&primary).assert_mirrors(&primary);
}

#[test]
fn a_new_directory_never_has_another_owner_or_mode() {
    let primary = &Primary::prepared(|data| shell(data, "chmod 777 ."));
    let standby = Standby::of(primary);

    let look_at = |copy: &Path| {
        let path = copy.join("d");
        move || {
            if let Ok(found) = path.metadata() {
                assert_eq!((found.uid(), found.gid(), found.mode() & 0o777), (4321, 4321, 0o770));
            }
        }
    };
    let make =
        "python3 -c 'import os\nos.umask(0o007)\nfor _ in range(1000): os.mkdir(\"d\"); os.rmdir(\"d\")'";
    repeating([look_at(&primary.data), look_at(&standby.dir)], || {
        standby.following(primary, || shell(&primary.at, &format!("PATH=/usr/bin:/bin {AS_USER} {make}")));
    });
}

#[test]
fn no_copy_takes_the_blocks_that_are_reserved_for_root() {
    let disks = (Disk::new("ext4", "32M"), Disk::new("ext4", "32M"));
    let primary = &Primary::prepared(|data| disks.0.mount(data));
    let standby = Standby::empty();
    disks.1.mount(&standby.dir);
    standby.refill(primary, drop);

    let fill = format!("! {AS_USER} dd if=/dev/zero of=log bs=256k");
    standby.following(primary, || shell(&primary.at, &fill));
    standby.catch_up(primary);

    for copy in [&*primary.data, &standby.dir] {
        assert!(copy.join("log").metadata().unwrap().len() > 16 << 20);
        fs::write(copy.join("of root"), vec![1; 1 << 20]).unwrap();
    }
}

#[test]
fn cached_reads_of_another_user_do_not_reach_the_mount() {
    let primary = Primary::prepared(|data| shell(data, "echo text >f; chown 4321 .; chmod 755 ."));
    fs::read(primary.at.join("f")).unwrap();
    fs::read(primary.at.join("f")).unwrap();

    // From now on, every call that reaches the mount fails.
    primary.source.close();
    File::open(primary.at.join("f")).unwrap().read_exact(&mut [0; 4]).unwrap();
}

#[test]
fn a_removed_file_with_another_link_is_read_without_a_search() {
    let prepare = |data: &Path| shell(data, "mkdir d; echo text >f; ln f d/link");
    let primary = Primary::prepared(prepare);

    // A search would fail at this mount.
    let obstacle = primary.data.join("d");
    tmpfs(&obstacle, c"size=4k");
    let file = File::open(primary.at.join("f")).unwrap();
    fs::remove_file(primary.at.join("f")).unwrap();
    let read = std::io::read_to_string(&file);
    unmount(&obstacle, UnmountFlags::DETACH).unwrap();

    assert_eq!(read.unwrap(), "text\n");
}
