"""Moves a program into network, mount and process namespaces of its own."""

import os
import signal
import subprocess
import sys

# The end of the first process in a namespace of processes ends all others, so nothing is left behind.
UNSHARE = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
PROBE = "ip link add name a type veth peer name b && ip rule add to 10.0.0.1 blackhole && echo 1 >/proc/sys/net/ipv4/ip_forward"
INSIDE = "MUSTER_IN_NAMESPACES"


def enter(probe: str = "true", real_root: bool = False) -> str | None:
    """Runs this program again as the first process of new namespaces, where this returns None, and exits with its code.

    Returns the reason if they cannot be made, or if the shell command `probe` fails in them.
    """
    if os.environ.pop(INSIDE, None) and os.getpid() == 1:
        return None
    unshare = UNSHARE if real_root or os.geteuid() == 0 else [*UNSHARE, "--map-root-user"]
    tried = subprocess.run(["env", *unshare, "sh", "-c", f"{PROBE} && {probe}"], capture_output=True, text=True, check=False)
    if tried.returncode != 0:
        return " ".join(tried.stderr.split()) or f"the probe exited with {tried.returncode}"
    # unshare ignores SIGTERM. On an exception, `run` kills it.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    again = [*unshare, sys.executable, "-u", *sys.orig_argv[1:]]
    sys.exit(subprocess.run(again, env={**os.environ, INSIDE: "1"}, check=False).returncode)


def mount_memory(folder: os.PathLike[str], size: str = "50%") -> None:
    os.makedirs(folder)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size},mode=755", "tmpfs", folder], check=True)
