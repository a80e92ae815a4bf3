//! The mount under bad luck, and its end.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use mirror::{abort_mount_at, mounts, remove_stale_mount};
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, unmount};
use testkit::workload::Workload;

use crate::rig::{Primary, Standby, drop_privileges, repeating, rounds, shell, tmpfs};

fn is_mounted(primary: &Primary) -> bool {
    mounts().unwrap().iter().any(|(_, path)| *path == primary.at)
}

#[test]
fn a_file_without_a_name_is_refused() {
    let primary = Primary::new();
    let opened = rustix::fs::open(&primary.at, OFlags::TMPFILE | OFlags::RDWR, Mode::RWXU);
    assert_eq!(opened.err(), Some(Errno::NOTSUP));
}

#[test]
fn a_write_reaches_a_link_that_was_never_looked_up() {
    let primary = Primary::prepared(|dir| shell(dir, "mkdir d; touch a; ln a d/b"));
    primary.mirrored(|| shell(&primary.at, "exec 3>a; rm a; echo 1 >&3; mv d e; echo 2 >&3"));
    assert_eq!(fs::read(primary.data.join("e/b")).unwrap(), b"1\n2\n");
}

#[test]
fn extreme_arguments_do_not_end_the_mount() {
    let primary = Primary::new();
    primary.mirrored(|| {
        let file = File::create(primary.at.join("f")).unwrap();
        // Whether these succeed depends on the file system.
        let _ = fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, 1 << 62);
        let _ = (file.write_at(b"x", 1 << 62), file.set_len(1 << 62));
        file.set_len(1).unwrap();
        let (far, near) = (Duration::from_secs(i64::MAX as u64), Duration::new(5, 7));
        for time in [UNIX_EPOCH + far, UNIX_EPOCH - far, UNIX_EPOCH - near] {
            file.set_modified(time).unwrap();
        }
        assert_eq!(file.metadata().unwrap().modified().unwrap(), UNIX_EPOCH - near);
    });
}

#[test]
fn a_full_disk_leaves_the_standby_equal() {
    let primary = Primary::prepared(|dir| tmpfs(dir, c"size=300k,nr_inodes=30"));
    primary.mirrored(|| {
        assert!(mirror::is_full(&fs::write(primary.at.join("big"), vec![1; 1 << 20]).unwrap_err()));
        let sparse = File::create(primary.at.join("sparse")).unwrap();
        sparse.set_len(1 << 17).unwrap();
        assert!(sparse.write_at(&[1; 1 << 16], 0).is_err());
        assert!(!fs::read(primary.at.join("sparse")).unwrap().contains(&1));
    });
    fs::remove_file(primary.at.join("big")).unwrap();
    let mut workload = Workload::new(&primary.at, testkit::seed());
    (0..rounds()).for_each(|_| primary.mirrored(|| workload.run(300)));
}

#[test]
fn a_lazy_unmount_is_noticed_at_once() {
    let primary = Primary::new();
    let (watch, _in_use) = (primary.mount.as_ref().unwrap().watch(), File::open(&primary.at).unwrap());
    assert!(watch.is_alive());
    unmount(&primary.at, UnmountFlags::DETACH).unwrap();
    assert!(!watch.is_alive() && !watch.is_alive());
}

#[test]
fn only_a_stale_mount_is_removed() {
    let primary = Primary::new();
    assert!(!remove_stale_mount(&primary.at).unwrap() && !remove_stale_mount(&primary.data).unwrap());
    // This ends the connection, as the death of the process would, and leaves the mount.
    let _in_use = File::open(&primary.at).unwrap();
    assert_eq!(unmount(&primary.at, UnmountFlags::FORCE), Err(Errno::BUSY));
    assert!(remove_stale_mount(&primary.at).unwrap() && !is_mounted(&primary));
}

#[test]
fn a_mount_that_does_not_respond_can_be_aborted_and_removed() {
    testkit::needs::root();
    // Nobody reads the calls to this one.
    let silent = testkit::TempDir::new();
    let device = File::options().read(true).write(true).open("/dev/fuse").unwrap();
    let options =
        CString::new(format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd())).unwrap();
    rustix::mount::mount("mirror-silent", &*silent, "fuse", MountFlags::empty(), &*options).unwrap();

    assert!(!abort_mount_at(&silent, "other").unwrap());
    assert!(abort_mount_at(&silent, "mirror").unwrap());
    assert!(remove_stale_mount(&silent).unwrap());
}

#[test]
fn a_process_in_the_mount_does_not_delay_its_end() {
    let mut primary = Primary::new();
    let mut cat = Command::new("cat").current_dir(&primary.at).stdin(Stdio::piped()).spawn().unwrap();
    let (mut file, began) = (File::create(primary.at.join("f")).unwrap(), Instant::now());
    primary.mount = None;
    assert!(began.elapsed() < testkit::scaled(Duration::from_secs(4)));
    assert!(!is_mounted(&primary) && file.write(b"late").is_err());
    cat.wait().unwrap();
}

#[test]
fn read_only_files_are_mirrored_without_privileges() {
    let primary = &Primary::prepared(|_| drop_privileges());
    let create = |n: u32| {
        let path = primary.at.join(n.to_string());
        File::options().write(true).create_new(true).mode(0o444).open(path).unwrap()
    };
    primary.mirrored(|| {
        shell(&primary.at, "git init --template=; seq 999 >f; git add f; git fsck");
        (0..200).for_each(|n| create(n).write_all(b"x").unwrap());
    });
    // Each sync opens its file, for which the owner gets the right to write. Nobody may see that moment.
    let standby = Standby::of(primary);
    let files: Vec<_> = (0..200).map(|n| File::open(primary.at.join(n.to_string())).unwrap()).collect();
    let reopen = || files.iter().for_each(|file| drop(file.sync_data()));
    repeating([reopen; 2], || {
        (0..2 * rounds()).for_each(|_| assert_eq!(standby.verify(primary, || {}), None))
    });
    assert_eq!(files[0].metadata().unwrap().mode() & 0o222, 0);
    standby.assert_mirrors(primary);
}

#[test]
fn a_stat_beside_a_change_leaves_no_old_time_in_the_cache() {
    let primary = &Primary::new();
    let mtime = |dir: &std::path::Path| dir.metadata().unwrap().modified().unwrap();
    for n in 0..300 {
        repeating([|| _ = mtime(&primary.at); 3], || {
            fs::create_dir(primary.at.join("d")).unwrap();
            fs::remove_dir(primary.at.join("d")).unwrap();
        });
        // Only after the others have ended: the kernel marks their result as valid just before it stores it.
        assert_eq!(mtime(&primary.at), mtime(&primary.data), "round {n}");
    }
}
