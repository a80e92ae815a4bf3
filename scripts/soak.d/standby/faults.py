"""The faults: losses of one machine, during which writes must resume, and disasters, after which they must."""

import random
import signal
import time
from dataclasses import dataclass

from cluster import Cluster
from fills import (
    LONG_FILL_SECONDS,
    SHORT_FILL_SECONDS,
    await_writes_before_fill_ends,
    begin_refill,
)
from gauges import measure_and_cut_power
from interruptions import end_somehow, interrupt_catch_up
from load import Request
from sicknesses import clone, fill_all_disks, roll_back, rot, slow_down
from testbed.group import RUNNERS, make_etcd_leader
from testbed.machine import Machine, send
from testbed.waiting import Stuck
from weaknesses import WEAKNESSES, challenge_status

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
CLONE, CLONE_STARTS_FIRST, ALL_FULL = ["a clone", "a clone, and first to start", "all disks full"]
CHALLENGES = {f"status when a standby's {weakness}": weakness for weakness in WEAKNESSES}
# The service may be started where it cannot work. After any other fault, a failed start is a broken promise.
HINDERING_STARTS = [kind for kind, weakness in CHALLENGES.items() if weakness in ("port is taken", "disk is full")]
CATCH_UPS = [f"{role} lost, and again as it catches up" for role in ("primary", "standby")]
CRASHES_IN_FILL = [f"{role} crashes during a long fill" for role in ("primary", "standby")]
POWER_CUT_IN_FILL = "all lose power during a long fill"
SICKNESSES = [f"{role} with a {way}" for role in ("primary", "standby") for way in ("hung disk", "rotten file")]
SICKNESSES += [SLOW_LINK, ROLLED_BACK, ONE_STAYS_OFF, CLONE, CLONE_STARTS_FIRST, ALL_FULL, *CHALLENGES, *CATCH_UPS]
SICKNESSES += [*CRASHES_IN_FILL, POWER_CUT_IN_FILL]
RUNNER_KILLED = "primary killed, only its runner"
KINDS = [f"{role} {way}" for role in ("primary", "standby") for way in WAYS] + [RUNNER_KILLED] + DISASTERS + SICKNESSES
UPGRADE = "a machine is upgraded"
# After these, what the service had not synced may be gone.
POWER_CUTS = (POWER_CUT, ONE_STAYS_OFF, POWER_CUT_IN_FILL)


def lose(cluster: Cluster, victim: Machine, way: str, rng: random.Random) -> None:
    match way:
        case "killed":
            victim.kill()
        case "killed, only its runner":
            send(victim.pids("runner"), signal.SIGKILL)
            # Its guard is killed soon after, sometimes in the middle of the release.
            time.sleep(rng.choice([rng.uniform(0, 0.03), 0.5, 0.5]))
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


def take_store_away(cluster: Cluster) -> None:
    starts = cluster.service_starts()
    for machine in cluster.machines:
        machine.kill("etcd")

    cluster.linger(2 * cluster.expiry)
    if cluster.service_starts() != starts:
        raise Stuck("the service was restarted while only the store was away")


@dataclass
class Fault:
    kind: str
    # For the choices within this fault, so that timing does not change those of the next.
    rng: random.Random
    # How many faults of this kind came before.
    earlier: int = 0

    def strike(self, cluster: Cluster, requests: list[Request]) -> tuple[str, list[Machine]]:
        """Causes the fault. Returns whom it hit, and the machines that have to go on taking writes."""
        primary, *standbys = cluster.group.by_role()
        standby, third = self.rng.sample(standbys, 2)
        if self.kind == POWER_CUT:
            measure_and_cut_power(cluster, cluster.machines, self.rng)
        elif self.kind == STORE_AWAY:
            take_store_away(cluster)
            return f"{primary.name} leads", cluster.machines
        elif self.kind == UPGRADE:
            machine = self.rng.choice([one for one in cluster.machines if one.commands["runner"][0] != str(cluster.run.program)])
            cluster.group.upgrade(machine, cluster.run.program)
            return machine.name, cluster.machines
        elif self.kind == ONE_STAYS_OFF:
            measure_and_cut_power(cluster, cluster.machines, self.rng)
            primary.revive()
            standby.revive()
            return f"{third.name} stays off", [primary, standby]
        elif self.kind == SLOW_LINK:
            leads_store = self.earlier % 2 == 0
            if leads_store:
                make_etcd_leader(cluster.machines, standby)
            slow_down(cluster, standby, requests)
            return standby.name + (", which leads etcd" if leads_store else ""), [primary, third]
        elif self.kind == ROLLED_BACK:
            victim = self.rng.choice(cluster.machines)
            roll_back(cluster, victim, self.rng)
            return victim.name, []
        elif self.kind in (CLONE, CLONE_STARTS_FIRST):
            source, victim = self.rng.sample(cluster.machines, 2)
            how = clone(cluster, source, victim, self.kind == CLONE_STARTS_FIRST, self.rng)
            return f"{how}, {primary.name} led", []
        elif self.kind == ALL_FULL:
            etcd_dies = self.earlier % 2 == 1
            fill_all_disks(cluster, requests, etcd_dies, self.rng)
            return f"{primary.name} led{', etcd dies' if etcd_dies else ''}", []
        elif self.kind in CATCH_UPS:
            victim = primary if self.kind.startswith("primary") else standby
            return interrupt_catch_up(cluster, victim, self.rng), [machine for machine in cluster.machines if machine is not victim]
        elif self.kind in CHALLENGES:
            return challenge_status(cluster, standby, CHALLENGES[self.kind], self.rng)
        elif self.kind in CRASHES_IN_FILL:
            victim = primary if self.kind.startswith("primary") else third
            begin_refill(cluster, standby, LONG_FILL_SECONDS)
            cluster.linger(self.rng.uniform(0, 2))
            way = end_somehow(cluster, victim, self.rng)
            await_writes_before_fill_ends(cluster, standby, requests)
            return f"{victim.name} {way} while {primary.name} fills {standby.name}", []
        elif self.kind == POWER_CUT_IN_FILL:
            begin_refill(cluster, standby, LONG_FILL_SECONDS)
            measure_and_cut_power(cluster, [primary, third], self.rng)
            await_writes_before_fill_ends(cluster, standby, requests)
            return f"{primary.name} filled {standby.name}", []
        elif self.kind == SECOND_FAULT:
            victim, way = [primary, third, standby][self.earlier % 3], self.rng.choice(["killed", "cut off", "frozen", "rebooted"])
            begin_refill(cluster, standby, SHORT_FILL_SECONDS)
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
