"""Takes `status` at its word: if it exits with 0 although a standby is weak, the group has to survive losing its primary."""

import random
import time

from cluster import Cluster
from testbed.machine import Machine

WEAKNESSES = ["etcd is killed", "disk is full", "runner is frozen", "port is taken"]


def weaken(cluster: Cluster, standby: Machine, weakness: str) -> None:
    match weakness:
        case "etcd is killed":
            standby.kill("etcd")
        case "disk is full":
            cluster.fill_disk(standby)
        case "runner is frozen":
            standby.freeze("runner")
        case "port is taken":
            cluster.take_service_port(standby)
        case _:
            raise ValueError(weakness)


def status_turns_green(cluster: Cluster, seconds: float) -> bool:
    """Asks at least once, and returns the moment that `status` exits with 0."""
    end = time.monotonic() + seconds
    while cluster.group.trouble():
        if time.monotonic() > end:
            return False
        cluster.linger(0.15)
    return True


def challenge_status(cluster: Cluster, standby: Machine, weakness: str, rng: random.Random) -> tuple[str, list[Machine]]:
    """Returns what happened, and the machines that have to go on taking writes."""
    weaken(cluster, standby, weakness)
    # Asking at once finds old news. Asking later finds what is never noticed.
    delay = rng.choice([0, rng.uniform(0, cluster.expiry)])
    cluster.linger(delay)

    if not status_turns_green(cluster, 1.5 * cluster.expiry):
        cluster.run.counts["weak standbys that `status` reported"] += 1
        return f"{standby.name}, reported", [machine for machine in cluster.machines if machine is not standby]

    # Without the primary, both the store and the service need the weak machine.
    victim = next(machine for machine in cluster.group.by_role() if machine is not standby)
    victim.kill()
    cluster.run.counts["weak standbys that `status` passed"] += 1
    spared = [machine for machine in cluster.machines if machine is not victim]
    return f"{standby.name}, but `status` asked after {delay:.1f} s exits with 0, so {victim.name} is killed", spared
