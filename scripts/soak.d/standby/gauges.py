"""A power cut just after many files were written in place. The runners must not take what it leaves for damage."""

import random
from collections.abc import Iterator

import disks
from cluster import Cluster
from interruptions import ask_until_done
from testbed.machine import Machine

# Each machine loses another share of the writes.
LOST_SHARES = [0, 0.95, 1]


def measure_and_cut_power(cluster: Cluster, in_sync: list[Machine], rng: random.Random) -> None:
    """Cuts the power of all machines. Those that were in sync get old bytes back."""
    folders = [cluster.group.data(machine) / "gauges" for machine in in_sync]
    old = {path.name: path.read_bytes() for path in sorted(folders[0].iterdir())}

    ask_until_done(cluster, in_sync, f"measure {rng.getrandbits(62)}")
    cluster.cut_power(*cluster.machines)

    for folder, share in zip(folders, rng.sample(LOST_SHARES, len(folders)), strict=True):
        for name in rng.sample(list(old), int(share * len(old))):
            disks.restore_bytes(folder / name, old[name])
            cluster.run.counts["files with old bytes after a power cut"] += 1


def taken_for_damage(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Kind and description of each broken promise. No gauge ever rots."""
    for machine in cluster.machines:
        if kept := list(cluster.group.state(machine).glob("outvoted/gauges%*")):
            yield "taken for damage", f"{machine.name} has {len(kept)} gauges in `outvoted`, such as {kept[0].name}"
