"""A GlusterFS volume with three replicas, set up so that a service can fail over on it."""

from pathlib import Path

from testbed.machine import Machine
from testbed.waiting import wait

from .arena import execute

# Each machine gets its own state, logs and sockets where Gluster expects them.
DAEMON = """mkdir -p "$0" "$1"; cp -r /var/lib/glusterd/groups "$0"
mount --bind "$0" /var/lib/glusterd; mount --bind "$1" /var/log/glusterfs; mount -t tmpfs tmpfs /run; glusterd"""
# Gluster's own settings for databases, and locks that a former owner cannot write past.
SETTINGS = {"group": "db-workload", "client.strict-locks": "on"}


def mount_volume(machines: list[Machine], folder: Path) -> list[Path]:
    """Mounts a new volume at this folder of the first machine. Returns its bricks."""
    first, *others = machines

    def manage(*words: str) -> str:
        return execute(*first.inside, "gluster", "--mode=script", *words)

    for machine in machines:
        execute(*machine.inside, "sh", "-ec", DAEMON, folder.with_name(f"{machine.name}.state"), machine.logs / machine.name)
    for machine in others:
        manage("peer", "probe", machine.address)
    wait(lambda: None if manage("peer", "status").count("Peer in Cluster (Connected)") == 2 else "Gluster lacks peers", every=0.3)
    bricks = {machine.address: machine.disk / "brick" for machine in machines}
    manage("volume", "create", "bench", "replica", "3", *(f"{address}:{brick}" for address, brick in bricks.items()), "force")
    for name, value in SETTINGS.items():
        manage("volume", "set", "bench", name, value)
    manage("volume", "start", "bench")
    folder.mkdir()
    execute(*first.inside, "glusterfs", "--volfile-server", first.address, "--volfile-id", "bench", folder)
    return list(bricks.values())
