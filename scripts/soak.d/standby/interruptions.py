"""A machine that has missed much, and is interrupted again and again while it catches up."""

import contextlib
import random

from cluster import Cluster
from load import Connection
from testbed.group import PUBLIC, SERVICE
from testbed.machine import Machine

# The catch-up then takes about two seconds.
BYTES_PER_SECOND = 2_000_000
INTERRUPTIONS = 3


def churn(cluster: Cluster, doors: list[Machine], rng: random.Random) -> None:
    ask_until_done(cluster, doors, f"churn {rng.random()}")


def ask_until_done(cluster: Cluster, doors: list[Machine], request: str) -> None:
    def not_done() -> str | None:
        for door in doors:
            with contextlib.closing(Connection(door, PUBLIC if cluster.gated else SERVICE)) as connection:
                if (answer := connection.ask(request)) == []:
                    return None
        return f"the service does not carry out `{request}`: {answer}"

    cluster.wait(not_done)


def end_somehow(cluster: Cluster, victim: Machine, rng: random.Random) -> str:
    way = rng.choice(["killed", "rebooted"])
    if way == "killed":
        victim.kill("runner")
    else:
        cluster.cut_power(victim)
    return way


def interrupt_catch_up(cluster: Cluster, victim: Machine, rng: random.Random) -> str:
    """Leaves the victim down, and says what was done to it."""
    others = [machine for machine in cluster.machines if machine is not victim]
    ways = [end_somehow(cluster, victim, rng)]
    churn(cluster, others, rng)
    cluster.router.throttle(victim, BYTES_PER_SECOND)

    for _ in range(INTERRUPTIONS):
        victim.revive()
        cluster.linger(rng.uniform(0.6, 3))
        ways.append(end_somehow(cluster, victim, rng))
        if rng.random() < 0.5:
            churn(cluster, others, rng)
    return f"{victim.name} {', '.join(ways)}"
