"""The faults: losses of one machine, during which writes must resume, and disasters, after which they must."""

import itertools
import random
import signal
from collections.abc import Iterator
from dataclasses import dataclass

from cluster import BULK_BYTES, Cluster
from testbed.group import RUNNERS
from testbed.machine import Machine
from testbed.waiting import PATIENCE

WAYS = [
    "killed",
    "cut off",
    "cut one way",
    "cut from the runners",
    "frozen",
    "frozen, only its runner",
    "rebooted",
    "rebooted cleanly",
    "wiped",
    "with a full disk",
]
POWER_CUT, STORE_AWAY, SECOND_FAULT = DISASTERS = ["all lose power", "the store is away", "second fault during a refill"]
KINDS = [f"{role} {way}" for role in ("primary", "standby") for way in WAYS] + DISASTERS
LOSSES_PER_ROUND_OF_DISASTERS = 70


def lose(cluster: Cluster, victim: Machine, way: str, rng: random.Random) -> None:
    match way:
        case "killed":
            victim.kill()
        case "cut off":
            cluster.router.cut([victim], cluster.machines)
        case "cut one way":
            senders, receivers = rng.sample([[victim], cluster.machines], 2)
            cluster.router.drop(senders, receivers)
        case "cut from the runners":
            for end in ("sport", "dport"):
                cluster.router.cut([victim], cluster.machines, f"ipproto tcp {end} {RUNNERS}")
        case "frozen":
            victim.freeze()
        case "frozen, only its runner":
            victim.freeze("runner")
        case "rebooted":
            cluster.cut_power(victim)
        case "rebooted cleanly":
            victim.terminate("runner")
            # etcd hands its leadership over, and then dies of the signal.
            victim.terminate("etcd", code=-signal.SIGTERM)
            victim.reboot()
        case "wiped":
            cluster.wipe(victim)
        case "with a full disk":
            cluster.fill_disk(victim)
        case _:
            raise ValueError(way)


def begin_refill(cluster: Cluster, target: Machine) -> None:
    """Wipes a standby, and returns while it is being refilled over a slow link."""

    def not_begun() -> str | None:
        trouble = cluster.group.trouble()
        return None if cluster.group.row(target).get("role") == "refilling" else f"{target.name} was not seen refilling: {trouble}"

    cluster.wipe(target)
    cluster.router.throttle(target, BULK_BYTES / (6 * PATIENCE))
    target.revive()
    cluster.wait(not_begun, every=0.15)


@dataclass
class Fault:
    kind: str
    # For the choices within this fault, so that timing does not change those of the next.
    rng: random.Random
    # How many faults of this kind came before.
    earlier: int = 0

    def strike(self, cluster: Cluster) -> tuple[str, list[Machine]]:
        """Causes the fault. Returns whom it hit, and the machines that have to go on taking writes."""
        primary, *standbys = cluster.group.by_role()
        standby, third = self.rng.sample(standbys, 2)
        if self.kind == POWER_CUT:
            cluster.cut_power(*cluster.machines)
        elif self.kind == STORE_AWAY:
            for machine in cluster.machines:
                machine.kill("etcd")
            cluster.linger(2 * cluster.expiry)
        elif self.kind == SECOND_FAULT:
            victim, way = [primary, third, standby][self.earlier % 3], self.rng.choice(["killed", "cut off", "frozen", "rebooted"])
            begin_refill(cluster, standby)
            cluster.linger(self.rng.uniform(0, 1))
            lose(cluster, victim, way, self.rng)
            cluster.linger(1.5 * cluster.expiry)
            return f"{victim.name} {way} while {primary.name} refills {standby.name}", []
        else:
            role, way = self.kind.split(" ", 1)
            victim = primary if role == "primary" else standby
            lose(cluster, victim, way, self.rng)
            return victim.name, [machine for machine in cluster.machines if machine is not victim]
        return f"{primary.name} led", []


def losses(rng: random.Random) -> Iterator[str]:
    """Endless kinds, primary and standby in turns. Each round of ten has all ways, and each of twenty has all kinds."""
    while True:
        ways = rng.sample(WAYS, len(WAYS))
        for role, way in zip(itertools.cycle(["primary", "standby"]), ways + ways[1:] + ways[:1]):
            yield f"{role} {way}"


def schedule(seed: int, count: int, only: str) -> list[Fault]:
    """So many losses and then the disasters, or so many faults whose kind contains `only`."""
    rng = random.Random(seed)
    if only:
        chosen = [kind for kind in rng.sample(KINDS, len(KINDS)) if only in kind]
        kinds = list(itertools.islice(itertools.cycle(chosen), count))
    else:
        kinds = [*itertools.islice(losses(rng), count), *DISASTERS * (1 + count // LOSSES_PER_ROUND_OF_DISASTERS)]
    return [Fault(kind, random.Random(rng.random()), kinds[:at].count(kind)) for at, kind in enumerate(kinds)]
