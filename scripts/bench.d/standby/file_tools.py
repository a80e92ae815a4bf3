"""The rows of many small files: listing them through the mount, and backups, each against a tool on the bare disk."""

import resource
import subprocess
import time
from pathlib import Path

from testbed.machine import Machine
from testbed.waiting import Stuck, wait

from .contestants import Standby
from .operations import Figures, plant
from .services import LONG, TINY

FILES = 100_000
PER_DIRECTORY = 1000
PLANTED = "@1"


def small_files(folder: Path) -> None:
    for number in range(FILES):
        directory = folder / "files" / str(number // PER_DIRECTORY)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / str(number)).write_bytes(number.to_bytes(8) * 128)
    subprocess.run(["find", folder / "files", "-exec", "touch", "--date", PLANTED, "{}", "+"], check=True)


def seconds_of(machine: Machine, *command: str | Path) -> tuple[float, float]:
    """The time that a command takes, and its processor time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    began = time.monotonic()
    done = subprocess.run([*machine.inside, *command], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False)
    elapsed = time.monotonic() - began
    after = resource.getrusage(resource.RUSAGE_CHILDREN)

    if done.returncode != 0:
        raise Stuck(f"{command} exits with {done.returncode}: {done.stderr.strip()}")
    return elapsed, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def against(ours: float, theirs: float) -> str:
    return f"{ours:.2f}/{theirs:.2f} s, {ours / theirs:.1f} x"


def listing(standby: Standby, row: str) -> Figures:
    standby.start(row, TINY)
    plant(standby, small_files)
    primary = standby.door
    mount = standby.group.mount

    for tool in (["ls", "-lR"], ["du", "-s"], ["find"]):
        on_disk = min(seconds_of(primary, *tool, standby.group.data(primary))[0] for _ in range(2))
        # It drops what the kernel has cached of this mount, and of no other.
        seconds_of(primary, "mount", "--internal-only", "--options=remount", mount)

        for turn in ("first", "again"):
            title = f"`{' '.join(tool)}` of {FILES:,} files, {turn}: mount/disk"
            yield title, against(seconds_of(primary, *tool, mount)[0], on_disk)


def backups(standby: Standby, row: str) -> Figures:
    """In processor time, because only the runner's commands sync what they write."""
    standby.start(row, TINY)
    plant(standby, small_files)
    machine = standby.far_door
    folder = machine.disk / f"{row}-backups"
    folder.mkdir(0o700)

    def processor(*command: str | Path) -> float:
        standby.arena.flush()
        return seconds_of(machine, *command)[1]

    first = folder / "first"
    backup = standby.group.command("backup")
    processor(*backup, first)
    shared = processor(*backup, "--share-with", first, folder / "second")
    yield f"`backup --share-with` of {FILES:,} files/`cp -al`", against(shared, processor("cp", "-al", first, folder / "linked"))

    restore: list[str | Path] = [standby.group.program, "restore", "--from", follow(standby, machine, folder / "history")]
    copied = processor("cp", "-a", first, folder / "copied")
    yield f"`restore` of {FILES:,} files/`cp -a`", against(processor(*restore, "--into", folder / "all"), copied)
    yield "`restore` of one of them", f"{processor(*restore, '--path', 'files/50/50000', '--into', folder / 'one'):.2f} s"

    subprocess.run(["rm", "-rf", folder], check=True)


def follow(standby: Standby, machine: Machine, history: Path) -> Path:
    """Runs a backup that follows, until its first copy has its checksums."""
    machine.run("backup", *standby.group.follower_command(history))
    wait(lambda: None if any(history.glob("*/*/checksums")) else "the backup has no copy", seconds=LONG, every=0.5)
    machine.kill("backup")
    return history


ROWS = {"listing": listing, "backups": backups}
