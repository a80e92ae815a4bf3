"""Tells whether this user can mount FUSE, by trying it."""

import os
import shutil
import socket
import subprocess
import tempfile

TIMEOUT_SECONDS = 30


def obstacle() -> str | None:
    """Why FUSE cannot be mounted here, or None if it can."""
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        return "/dev/fuse is missing, or this user may not open it"
    if not shutil.which("fusermount3"):
        return "fusermount3 is missing (Debian: fuse3)"

    # fusermount3 hands the mount to its caller through a socket.
    ours, theirs = socket.socketpair()
    with tempfile.TemporaryDirectory() as directory:
        with ours, theirs:
            mount = subprocess.run(
                ["fusermount3", directory],
                env={**os.environ, "_FUSE_COMMFD": str(theirs.fileno())},
                pass_fds=[theirs.fileno()],
                capture_output=True,
                text=True,
                timeout=TIMEOUT_SECONDS,
                check=False,
            )
        if mount.returncode != 0:
            return mount.stderr.strip() or "fusermount3 cannot mount"

        subprocess.run(["fusermount3", "-u", "-z", directory], timeout=TIMEOUT_SECONDS, check=True)
    return None
