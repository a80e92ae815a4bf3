"""Faults after which a machine is still there, but its disk or its link is not to be trusted."""

import contextlib
import random
import time

import disks
from cluster import Cluster
from load import Request, longest_pause, rate, reads, unserved, writes
from service import UNSYNCED
from testbed.machine import Machine

SLOW_LINK_BYTES_PER_SECOND = 50_000
# The share of their earlier rate at which clients count as recovered.
RECOVERED = 0.8
RATE_WINDOW_SECONDS = 2
USUAL_RATE_SECONDS = 4
# A rate that is not back by then is reported with this time.
LONGEST_RECOVERY_SECONDS = 60


def rot(cluster: Cluster, victim: Machine, rng: random.Random) -> None:
    """Returns once the good file is back on all machines."""
    files = [data / "bulk" for data in cluster.copies().values()]
    good = files[0].read_bytes()

    def not_repaired() -> str | None:
        with contextlib.suppress(FileNotFoundError):
            if all(file.read_bytes() == good for file in files):
                return None
        return f"the rotten file of {victim.name} is not repaired"

    disks.rot(cluster.group.data(victim) / "bulk", rng)
    cluster.group.verify()
    cluster.wait(not_repaired, every=0.3)


def slow_down(cluster: Cluster, standby: Machine, requests: list[Request]) -> None:
    """Returns once the standby has been dropped, and notes when the clients had recovered."""

    def not_dropped() -> str | None:
        cluster.group.trouble()
        return None if cluster.group.row(standby).get("in_sync") is False else f"{standby.name} is slow, and still in sync"

    cluster.linger(USUAL_RATE_SECONDS)
    slowed = time.monotonic()
    goal = RECOVERED * rate(writes(requests), slowed, USUAL_RATE_SECONDS)

    cluster.router.throttle(standby, SLOW_LINK_BYTES_PER_SECOND)
    cluster.wait(not_dropped, every=0.3)

    while rate(writes(requests), time.monotonic(), RATE_WINDOW_SECONDS) < goal and time.monotonic() < slowed + LONGEST_RECOVERY_SECONDS:
        cluster.linger(0.2)
    seconds = time_to_recover(writes(requests), slowed, goal)
    cluster.run.measurements[f"standby with a slow link: writes back at {RECOVERED:.0%} after"].append(seconds)


def time_to_recover(requests: list[Request], since: float, goal: float) -> float:
    """How long after `since` the rate was last below the goal. The window looks back, so this errs on the long side."""
    offsets = (tenths / 10 for tenths in range(int((time.monotonic() - since) * 10)))
    return max((offset for offset in offsets if rate(requests, since + offset, RATE_WINDOW_SECONDS) < goal), default=0)


def roll_back(cluster: Cluster, victim: Machine, rng: random.Random) -> None:
    """Stops all runners, and starts only the one whose disk is back at an earlier state."""
    snapshot = cluster.take_snapshot(victim)
    cluster.settle()
    cluster.linger(1)

    # The victim stays a member to the end, so that the record lets it lead.
    others = [machine for machine in cluster.machines if machine is not victim]
    rng.shuffle(others)
    others[0].terminate("runner")
    cluster.linger(1.5 * cluster.expiry)
    for machine in rng.sample([victim, others[1]], 2):
        machine.terminate("runner")

    disks.roll_back(cluster.group.state(victim), snapshot)
    victim.revive("runner")
    cluster.linger(2 * cluster.expiry)
    others[0].revive("runner")
    cluster.linger(2 * cluster.expiry)


def clone(cluster: Cluster, source: Machine, victim: Machine, first_to_start: bool, rng: random.Random) -> str:
    """Replaces the victim's state directory by a copy of the source's files. Returns how."""
    is_old = rng.random() < 0.5
    replace = rng.choice([disks.copy_anew, disks.copy_over])
    stopped = rng.sample(cluster.machines, len(cluster.machines)) if first_to_start else [victim]

    if is_old:
        # The copy of a runner that stopped in order claims a position, and that of a running one does not.
        copy = rng.choice([cluster.take_snapshot, cluster.copy_state])(source)
        cluster.linger(1)
        cluster.settle()

    for machine in stopped:
        machine.terminate("runner")
    replace(copy if is_old else cluster.copy_state(source), cluster.group.state(victim))
    victim.revive("runner")

    # Each gets the time to take the lease before the next one starts.
    for machine in stopped:
        if machine is not victim:
            cluster.linger(2 * cluster.expiry)
            machine.revive("runner")
    return f"{victim.name} gets {'an old' if is_old else 'a new'} copy of {source.name} by {replace.__name__}"


def fill_all_disks(cluster: Cluster, requests: list[Request], etcd_dies: bool, rng: random.Random) -> None:
    """Returns once writes fail, and reads have outlasted every lease from before."""
    began = time.monotonic()

    def no_write_refused() -> str | None:
        refused = any(write.began > began and "No space left" in str(write.answer) for write in writes(requests))
        return None if refused else "all disks are full, and no write is answered with ENOSPC"

    for machine in rng.sample(cluster.machines, len(cluster.machines)):
        cluster.fill_disk(machine)
    cluster.wait(no_write_refused)

    # etcd lives for a while on the space that it has reserved, so a short fault would seldom see it die.
    if etcd_dies:
        for machine in cluster.machines:
            machine.kill("etcd")
    cluster.linger(3 * cluster.expiry)

    doors = cluster.doors(cluster.machines)
    for door in doors:
        await_reads(cluster, door, requests)
    pause = max(longest_pause(reads(requests), door, began) for door in doors)
    cluster.run.measurements["all disks full: pause of reads"].append(pause)


def await_reads(cluster: Cluster, door: list[Machine], requests: list[Request]) -> None:
    """Leaves out SQLite, which may need room to open a database, on one server too."""
    since = time.monotonic()
    cluster.wait(lambda: unserved(reads(requests), door, since, UNSYNCED))
