//! A backup that follows a group, on a disk of its own that can fill up and lose power.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use testkit::{Process, Program, Snapshot, TempDir, eventually, snapshot};

use crate::harness::{Group, RUNNER, SOON, ending};

/// `EXT4_IOC_SHUTDOWN` without a flush: nothing more reaches the image, not even the journal.
const STOP_DISK: &str = r#"python3 -Sc 'import fcntl, os; fcntl.ioctl(os.open("disk", os.O_RDONLY), 0x8004587D, (2).to_bytes(4, "little"))'"#;

pub(crate) struct Follower {
    pub(crate) process: Process,
    dir: TempDir,
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

/// Waits until a second has begun whose state must have all that was changed so far, and returns it. A state can be up
/// to two seconds older than its second.
pub(crate) async fn next_second() -> u64 {
    let second = now().as_secs() + 3;
    tokio::time::sleep(Duration::from_secs(second).saturating_sub(now())).await;
    second
}

fn shell(dir: &TempDir, line: &str) {
    let output = Command::new("sh").args(["-ec", line]).current_dir(&**dir).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

impl Follower {
    /// It is told of only one machine, which is no primary at first.
    pub(crate) fn of(group: &Group, flags: &[&str]) -> Self {
        let dir = TempDir::new();
        shell(
            &dir,
            "chmod 700 .; truncate -s 400M image; mkfs.ext4 -q -m 0 image; mkdir disk; mount -o loop image disk",
        );

        let process = Program::new(&group.program)
            .name("follower")
            .args(["backup", "--follow", "--id", group.id, "--machine", &group.machines[2].address])
            .args(flags)
            .arg("--secret-file")
            .arg(group.dir.join("secret"))
            .arg(dir.join("disk/backup"))
            .start();
        Self { process, dir }
    }

    pub(crate) fn path(&self, rest: &str) -> PathBuf {
        self.dir.join("disk/backup").join(rest)
    }

    /// The entries of one of the backup's directories, in order.
    pub(crate) fn entries(&self, directory: &str) -> Vec<PathBuf> {
        let mut paths: Vec<_> =
            self.path(directory).read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths
    }

    /// The follower is dead afterwards.
    pub(crate) fn cut_power(&mut self) {
        self.process.sigstop();
        shell(&self.dir, STOP_DISK);
        self.process.kill9();
        // On a busy machine, the disk can stay in use for a moment after the kill.
        shell(
            &self.dir,
            "for _ in $(seq 100); do umount disk && break; sleep 0.1; done; ! mountpoint -q disk || exit 1",
        );

        // A mount namespace that another test has made meanwhile keeps the stopped file system alive. The same image
        // would get the same loop device, and with it that file system, on which every write fails.
        shell(&self.dir, "cp --sparse=always image copy; mv copy image; mount -o loop image disk");
    }

    pub(crate) fn leave_room(&self, bytes: u64) {
        shell(&self.dir, &format!("fallocate -l $(($(stat -fc '%a * %S' disk) - {bytes})) disk/ballast"));
    }

    pub(crate) fn unmount_disk(&self) {
        shell(&self.dir, "umount --lazy disk");
    }

    pub(crate) fn make_room(&self) {
        fs::remove_file(self.dir.join("disk/ballast")).unwrap();
    }

    /// Runs `restore` with these flags. Returns its exit code, and all that it has printed.
    pub(crate) async fn call(&self, flags: &[&str]) -> (i32, String) {
        let program = Program::new(RUNNER).env("TZ", "UTC").folder(&*self.dir);
        ending(&mut program.args(["restore", "--from", "disk/backup"]).args(flags).start()).await
    }

    /// The files of that second, or why they cannot be restored.
    pub(crate) async fn restore(&self, second: u64) -> Result<Snapshot, String> {
        let target = self.dir.join("restored");
        let (code, said) = self.call(&["--at", &format!("@{second}"), "--into", "restored"]).await;
        if code != 0 {
            assert!(code == 1 && !target.exists(), "exit {code}: {said}");
            return Err(said);
        }

        let files = snapshot(&target);
        fs::remove_dir_all(target).unwrap();
        Ok(files)
    }

    /// Waits until the backup has a second after this call, and returns that second. The files must not change meanwhile.
    pub(crate) async fn until_current(&self) -> u64 {
        eventually("the backup to be current", SOON, async || {
            let second = next_second().await;
            tokio::time::sleep(Duration::from_millis(700)).await;
            self.restore(second).await.ok().map(|_| second)
        })
        .await
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(self.dir.join("disk"), rustix::mount::UnmountFlags::DETACH);
    }
}
