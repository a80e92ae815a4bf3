"""The network and the three disks on which the contestants take turns."""

import itertools
import shutil
import subprocess
from pathlib import Path

from testbed.machine import Machine
from testbed.namespaces import mount_memory
from testbed.network import Router
from testbed.waiting import Stuck


def execute(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    if done.returncode != 0:
        raise Stuck(f"`{' '.join(map(str, command))}` failed: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def mount_disk(image: Path, folder: Path) -> Path:
    """An ext4 with a journal of its own. Its loop device and its space are freed when the namespaces end."""
    folder.mkdir()
    execute("truncate", "--size=32G", image)
    execute("mkfs.ext4", "-q", "-J", "size=64", "-E", "lazy_itable_init=1", image)
    execute("mount", "-o", "loop,noinit_itable", image, folder)
    image.unlink()
    # Otherwise the image is cached too, and no read is cold.
    execute("losetup", "--direct-io=on", execute("findmnt", "--noheadings", "--output=SOURCE", folder))
    return folder


class Arena:
    def __init__(self, logs: Path) -> None:
        self.logs, self.memory, self._numbers = logs, logs / "memory", itertools.count(1)
        Router()
        mount_memory(self.memory)
        self.disks = [mount_disk(logs / f"disk{number}.img", self.memory / f"disk{number}") for number in (1, 2, 3)]

    def machines(self, name: str, count: int) -> list[Machine]:
        return [Machine(f"{name}{at}", next(self._numbers), self.logs, disk) for at, disk in enumerate(self.disks[:count], 1)]

    def flush(self) -> None:
        """Keeps what one contestant left unsynced from slowing the next."""
        execute("sync", "--file-system", *self.disks)

    def need_space(self, gigabytes: int) -> None:
        if shutil.disk_usage(self.logs).free < gigabytes * 10**9:
            raise Stuck(f"this row needs {gigabytes} GB free in {self.logs.parent}; --work names another folder")

    def remove(self) -> None:
        execute("umount", "--lazy", self.memory)
        shutil.rmtree(self.logs)
