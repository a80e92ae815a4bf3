"""A machine's disk: an ext4 in an image, which can fill up and lose power."""

import errno
import fcntl
import os
import struct
import subprocess
from pathlib import Path

from testbed.waiting import Stuck

SIZE = "96M"
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSHING_THE_JOURNAL = 0x8004587D, 2


class Disk:
    """A machine sees another mount only once it has rebooted."""

    def __init__(self, folder: Path) -> None:
        self.folder, self._image, self._ballast = folder, folder.with_suffix(".image"), folder / "ballast"
        folder.mkdir()

    def format(self) -> None:
        blank = self.folder.with_suffix(".next")
        subprocess.run(["truncate", "--size", SIZE, blank], check=True)
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", "-b", "4096", blank], check=True)
        self._mount(blank)

    def lose_power(self) -> None:
        """From now on nothing reaches the image, so all that was not synced is lost."""
        if not self.folder.is_mount():
            raise Stuck(f"{self.folder} is not the soak's own file system")
        descriptor = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING_THE_JOURNAL))
        finally:
            os.close(descriptor)

    def regain_power(self) -> None:
        # Other machines still have the dead file system mounted, so a copy of its image takes its place.
        copy = self.folder.with_suffix(".next")
        subprocess.run(["cp", "--sparse=always", self._image, copy], check=True)
        self._mount(copy)

    def _mount(self, image: Path) -> None:
        if self.folder.is_mount():
            subprocess.run(["umount", "--lazy", self.folder], check=True)
        subprocess.run(["mount", "-o", "loop", image.replace(self._image), self.folder], check=True)

    def fill(self) -> None:
        """Takes every block that is free now."""
        with self._ballast.open("ab") as file:
            for piece in (1 << 22, 1 << 16, 1 << 12):
                try:
                    while True:
                        os.posix_fallocate(file.fileno(), self._ballast.stat().st_size, piece)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def make_room(self) -> None:
        self._ballast.unlink(missing_ok=True)
