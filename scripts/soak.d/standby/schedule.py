"""Which faults strike, in which order, and where the clients pause for the checks."""

import itertools
import random
from collections.abc import Iterator

from faults import (
    DISASTERS,
    KINDS,
    POWER_CUTS,
    RUNNER_KILLED,
    SICKNESSES,
    SLOW_LINK,
    UPGRADE,
    WAYS,
    Fault,
)

LOSSES_AFTER_EACH_UPGRADE = 3
LOSSES_PER_ROUND_OF_DISASTERS = 70
LOSSES_PER_ROUND_OF_SICKNESSES = 50
# The share of faults that follow the one before with no checks in between.
SHARE_AT_FIRST_GREEN = 0.5


def losses(rng: random.Random) -> Iterator[str]:
    """Endless kinds, primary and standby in turns. Each round has all ways, and two have all kinds."""
    while True:
        ways = rng.sample(WAYS, len(WAYS))
        for role, way in zip(itertools.cycle(["primary", "standby"]), ways + ways[1:] + ways[:1]):
            yield f"{role} {way}"
            if way == "killed":
                yield RUNNER_KILLED


def rolling_upgrade(seed: int) -> list[Fault]:
    """Upgrades the three machines in turn, with losses while their versions differ."""
    rng = random.Random(seed)
    endless_losses = losses(rng)
    kinds = [kind for _ in range(3) for kind in (UPGRADE, *itertools.islice(endless_losses, LOSSES_AFTER_EACH_UPGRADE))]
    return [Fault(kind, random.Random(rng.random())) for kind in kinds]


def mixture(count: int, rng: random.Random) -> list[str]:
    """So many losses with the sicknesses among them, and then the disasters."""
    kinds = list(itertools.islice(losses(rng), count))
    for sickness in SICKNESSES * (count // LOSSES_PER_ROUND_OF_SICKNESSES):
        kinds.insert(rng.randint(0, len(kinds)), sickness)

    return kinds + DISASTERS * (1 + count // LOSSES_PER_ROUND_OF_DISASTERS)


def schedule(seed: int, count: int, only: str) -> list[Fault]:
    """The whole mixture, or so many faults whose kind contains `only`."""
    rng = random.Random(seed)
    if only:
        chosen = [kind for kind in rng.sample(KINDS, len(KINDS)) if only in kind]
        kinds = list(itertools.islice(itertools.cycle(chosen), count))
    else:
        kinds = mixture(count, rng)
    return [Fault(kind, random.Random(rng.random()), kinds[:at].count(kind)) for at, kind in enumerate(kinds)]


def needs_checks_before(fault: Fault) -> bool:
    """A power cut would excuse what earlier faults have lost, and a slow link is measured against a group at rest."""
    return fault.kind in (*POWER_CUTS, SLOW_LINK)


def in_series(faults: list[Fault], seed: int) -> list[list[Fault]]:
    """Groups the faults that strike with no checks in between. Checks take time, in which a wrong `status` could come true."""
    rng = random.Random(seed)
    all_series: list[list[Fault]] = []

    for fault in faults:
        if not all_series or needs_checks_before(fault) or rng.random() >= SHARE_AT_FIRST_GREEN:
            all_series.append([])
        all_series[-1].append(fault)
    return all_series
