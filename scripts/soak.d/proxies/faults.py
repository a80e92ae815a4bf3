"""The faults: kills and partitions of Redis's master, the leader, a follower and a node."""

import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass

from cluster import Cluster
from testbed.network import Host
from testbed.waiting import Stuck

WAYS = {
    "master": ["killed", "killed with its Sentinel", "cut off", "cut off with the leader"],
    "leader": ["killed", "cut off", "cut from Redis", "cut from the nodes"],
    "follower": ["killed", "cut off", "cut from Redis", "cut from the nodes"],
    "node": ["killed", "cut off", "cut from the leader", "cut from a follower"],
}


@dataclass
class Fault:
    role: str
    way: str
    # Chooses among the followers and the nodes.
    choice: int
    # A brief fault ends after `seconds`, perhaps in the middle of a takeover. Others last that long after writes work again.
    brief: bool
    seconds: float

    @property
    def kind(self) -> str:
        return f"{self.role} {self.way}"

    @property
    def needs_health_check(self) -> bool:
        """Whether only a health check can reveal it."""
        return self.role == "node" or self.kind == "leader cut from the nodes"

    def strike(self, cluster: Cluster) -> tuple[Host, list[Host]]:
        """Causes the fault. Returns its victim, and the proxies that have to go on taking writes."""
        master, leaders = cluster.master(), cluster.leaders()
        if master is None or not leaders:
            raise Stuck("the master or the leader was lost without a fault")
        leader = leaders[0]
        follower = [host for host in cluster.proxies if host is not leader][self.choice % 2]
        victim = {"master": master, "leader": leader, "follower": follower, "node": cluster.nodes[self.choice % 3]}[self.role]
        side = [victim, leader] if self.way == "cut off with the leader" else [victim]
        if self.kind == "master killed":
            victim.kill("redis")
        elif self.way.startswith("killed"):
            victim.kill()
        else:
            others = {
                "cut off": cluster.hosts,
                # Both sides reach the nodes, so two leaders would give them two orders.
                "cut off with the leader": [host for host in cluster.proxies + cluster.stores if host not in side],
                "cut from Redis": cluster.stores,
                "cut from the nodes": cluster.nodes,
                "cut from the leader": [leader],
                "cut from a follower": [follower],
            }
            cluster.router.cut(side, others[self.way])
            cluster.isolated = master if victim is master else None
        return victim, [host for host in cluster.proxies if host not in side]


def schedule(seed: int, only: str) -> Iterator[Fault]:
    """Endless faults whose kind contains `only`. Each round of four hits all roles, and each of sixteen has all kinds."""
    rng = random.Random(seed)
    while True:
        ways = [[(role, way) for way in rng.sample(ways, len(ways))] for role, ways in WAYS.items()]
        for role, way in itertools.chain.from_iterable(rng.sample(four, 4) for four in zip(*ways, strict=True)):
            brief = rng.random() < 0.25
            fault = Fault(role, way, rng.randrange(6), brief, rng.uniform(0.1, 2.5 if brief else 1.5))
            if only in fault.kind:
                yield fault
