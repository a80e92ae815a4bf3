"""What the soak does on the machines' disks behind the runners' backs: it makes, copies, compares, damages, fills and freezes them.

An imitated power cut damages only the service's unsynced files, so it cannot reveal a sync that the runner leaves out.
The tests `power_cuts::` of `mirror` do that.
"""

import errno
import hashlib
import os
import random
import shutil
import stat
import subprocess
import time
from pathlib import Path

from service import UNSYNCED, WIDTH

RSYNC_SAW_FILES_VANISH = 24
# A runner syncs its whole file system this often. It rightly takes a later change to an older file for a stranger's.
CHECKPOINT_SECONDS = 10


def make(folder: Path, size: str) -> None:
    """Mounts a new ext4, which unlike a file system in memory can be frozen. Its image lies beside the folder."""
    image = folder.with_suffix(".image")
    folder.mkdir()
    subprocess.run(["truncate", "--size", size, image], check=True)
    subprocess.run(["mkfs.ext4", "-q", "-m", "0", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, folder], check=True)


def freeze(disk: Path) -> None:
    """Every write waits from now on, and not even SIGKILL ends that."""
    subprocess.run(["fsfreeze", "--freeze", disk], check=True)


def thaw(disk: Path) -> None:
    subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)


def copy_over(source: Path, target: Path) -> None:
    """Makes the target equal to the source, which may be in use. Directories that exist stay the same ones."""
    command = ["rsync", "--archive", "--checksum", "--delete", f"{source}/", str(target)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    if done.returncode not in (0, RSYNC_SAW_FILES_VANISH):
        raise OSError(f"rsync exits with {done.returncode}: {done.stderr}")


def copy_anew(source: Path, target: Path) -> None:
    shutil.rmtree(target)
    subprocess.run(["cp", "-a", source, target], check=True)


def roll_back(state: Path, snapshot: Path) -> None:
    """Puts a copy back in place. As with a snapshot of the disk, `data` stays the same directory, and the marks are newest."""
    copy_over(snapshot, state)
    time.sleep(0.05)
    (state / "copy.json").touch()


def describe(path: Path) -> str:
    facts = path.lstat()
    text = f"{stat.filemode(facts.st_mode)} {facts.st_uid}:{facts.st_gid} mtime {facts.st_mtime_ns}"
    if stat.S_ISREG(facts.st_mode):
        text += f", {facts.st_size} bytes, SHA-256 {hashlib.sha256(path.read_bytes()).hexdigest()[:16]}"
    return text


def listing(data: Path) -> dict[Path, str]:
    # SQLite writes its -shm file through mmap, and rebuilds it at a start.
    return {path.relative_to(data): describe(path) for path in [data, *data.rglob("*")] if not path.name.endswith("-shm")}


def difference(copies: dict[str, Path]) -> str | None:
    """Names the paths in which these directories differ, and describes the first."""
    try:
        listings = {name: listing(data) for name, data in copies.items()}
    except FileNotFoundError as error:
        return str(error)
    paths = sorted({path for files in listings.values() for path in files})
    if odd := [path for path in paths if len({files.get(path) for files in listings.values()}) > 1]:
        views = "; ".join(f"{files.get(odd[0], 'missing')} on {name}" for name, files in listings.items())
        return f"of {[str(path) for path in odd[:9]]}, the first is {views}"
    return None


def unsynced_files(data: Path) -> dict[Path, os.stat_result]:
    return {path: path.stat() for name in UNSYNCED for path in (data / name).glob("*")}


def damage(data: Path, safe: dict[Path, os.stat_result], cut_at: float, rng: random.Random) -> None:
    """Loses part of what was written without a sync since `safe` was noted. The mtime stays, and often the size."""
    for path, now in unsynced_files(data).items():
        kept = safe[path].st_size if path in safe and safe[path].st_ino == now.st_ino else 0
        is_checkpointed = now.st_ctime < cut_at - CHECKPOINT_SECONDS
        if kept < now.st_size and not is_checkpointed:
            os.truncate(path, rng.randrange(kept, now.st_size, WIDTH))
            if rng.random() < 0.5:
                os.truncate(path, now.st_size)
            os.utime(path, ns=(now.st_atime_ns, now.st_mtime_ns))


def restore_bytes(path: Path, old: bytes) -> None:
    """Leaves old bytes under the new mtime, as ext4 does if only its journal was written."""
    facts = path.stat()
    with path.open("r+b") as file:
        file.write(old)
    os.utime(path, ns=(facts.st_atime_ns, facts.st_mtime_ns))


def rot(path: Path, rng: random.Random) -> None:
    """Zeroes one sector, and keeps the size and the mtime."""
    facts = path.stat()
    with path.open("r+b") as file:
        file.seek(rng.randrange(facts.st_size // 512) * 512)
        file.write(bytes(512))
    os.utime(path, ns=(facts.st_atime_ns, facts.st_mtime_ns))


def fill(ballast: Path) -> None:
    """Lets this file take all space that is free."""
    try:
        with ballast.open("ab", buffering=0) as file:
            # Most of it in one step, so that the runner gets no warning.
            if (most := shutil.disk_usage(ballast).free - (1 << 20)) > 0:
                os.posix_fallocate(file.fileno(), file.tell(), most)

            while True:
                file.write(bytes(1 << 20))
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
