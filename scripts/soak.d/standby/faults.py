"""The faults: losses of one machine, during which writes must resume, and disasters, after which they must."""

import contextlib
import itertools
import random
import signal
from collections.abc import Iterator
from dataclasses import dataclass

import disks
from cluster import BULK_BYTES, Cluster
from testbed.group import RUNNERS
from testbed.machine import Machine
from testbed.waiting import PATIENCE, Stuck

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
# Each of these takes up to a minute, so a short run leaves them out.
SLOW_LINK, ROLLED_BACK, ONE_STAYS_OFF = ["standby with a slow link", "rolled back, and first to start", "all lose power, one stays off"]
SICKNESSES = [f"{role} with a {way}" for role in ("primary", "standby") for way in ("hung disk", "rotten file")]
SICKNESSES += [SLOW_LINK, ROLLED_BACK, ONE_STAYS_OFF]
KINDS = [f"{role} {way}" for role in ("primary", "standby") for way in WAYS] + DISASTERS + SICKNESSES
UPGRADE = "a machine is upgraded"
LOSSES_AFTER_EACH_UPGRADE = 3
LOSSES_PER_ROUND_OF_DISASTERS = 70
LOSSES_PER_ROUND_OF_SICKNESSES = 50
SLOW_LINK_BYTES_PER_SECOND = 50_000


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
        case "with a rotten file":
            rot(cluster, victim, rng)
        case "with a hung disk":
            cluster.hang_disk(victim)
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


def take_store_away(cluster: Cluster) -> None:
    starts = cluster.service_starts()
    for machine in cluster.machines:
        machine.kill("etcd")

    cluster.linger(2 * cluster.expiry)
    if cluster.service_starts() != starts:
        raise Stuck("the service was restarted while only the store was away")


def slow_down(cluster: Cluster, standby: Machine) -> None:
    """Returns once the standby has been dropped."""

    def not_dropped() -> str | None:
        cluster.group.trouble()
        return None if cluster.group.row(standby).get("in_sync") is False else f"{standby.name} is slow, and still in sync"

    cluster.router.throttle(standby, SLOW_LINK_BYTES_PER_SECOND)
    cluster.wait(not_dropped, every=0.3)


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
            take_store_away(cluster)
            return f"{primary.name} leads", cluster.machines
        elif self.kind == UPGRADE:
            machine = self.rng.choice([one for one in cluster.machines if one.commands["runner"][0] != str(cluster.run.program)])
            cluster.group.upgrade(machine, cluster.run.program)
            return machine.name, cluster.machines
        elif self.kind == ONE_STAYS_OFF:
            cluster.cut_power(*cluster.machines)
            primary.revive()
            standby.revive()
            return f"{third.name} stays off", [primary, standby]
        elif self.kind == SLOW_LINK:
            slow_down(cluster, standby)
            return standby.name, [primary, third]
        elif self.kind == ROLLED_BACK:
            victim = self.rng.choice(cluster.machines)
            roll_back(cluster, victim, self.rng)
            return victim.name, []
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


def rolling_upgrade(seed: int) -> list[Fault]:
    """Upgrades the three machines in turn, with losses while their versions differ."""
    rng = random.Random(seed)
    endless_losses = losses(rng)
    kinds = [kind for _ in range(3) for kind in (UPGRADE, *itertools.islice(endless_losses, LOSSES_AFTER_EACH_UPGRADE))]
    return [Fault(kind, random.Random(rng.random())) for kind in kinds]


def schedule(seed: int, count: int, only: str) -> list[Fault]:
    """So many losses and then the disasters and sicknesses, or so many faults whose kind contains `only`."""
    rng = random.Random(seed)
    if only:
        chosen = [kind for kind in rng.sample(KINDS, len(KINDS)) if only in kind]
        kinds = list(itertools.islice(itertools.cycle(chosen), count))
    else:
        kinds = [*itertools.islice(losses(rng), count), *DISASTERS * (1 + count // LOSSES_PER_ROUND_OF_DISASTERS)]
        kinds += SICKNESSES * (count // LOSSES_PER_ROUND_OF_SICKNESSES)
    return [Fault(kind, random.Random(rng.random()), kinds[:at].count(kind)) for at, kind in enumerate(kinds)]
