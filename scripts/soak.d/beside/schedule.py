"""Which faults each layout suffers, and in which order."""

import itertools
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

import faults
import refills
from layouts import CAUSAL, MIXED, REDIS, RELAYS, THREE_NODES, TWO_NODES, Layout
from scene import Scene

ROLES = ("primary", "follower")
ENDS = ("source", "target")


@dataclass
class Fault:
    layout: Layout
    what: str
    strike: Callable[[Scene], None]
    # It harms no copy, so a refill would be needless.
    spares_copies: bool = False

    @property
    def kind(self) -> str:
        return f"{self.layout.name}: {self.what}"


def crashes(layout: Layout) -> Iterator[Fault]:
    yield Fault(layout, "leader killed" if layout.proxies > 1 else "proxy killed", faults.kill_leader, spares_copies=True)
    yield Fault(layout, "proxy and primary killed", faults.kill_leader_and_primary)
    yield Fault(layout, "everything killed", partial(faults.lose_everything, False))
    yield Fault(layout, "power cut of everything", partial(faults.lose_everything, True))
    for role in ROLES:
        yield Fault(layout, f"{role} killed", partial(faults.kill_node, role))
    yield Fault(layout, "power cut of the primary", partial(faults.cut_power_of_node, "primary"))


def kills_in_refills(layout: Layout, *parts: str) -> Iterator[Fault]:
    for step, part in itertools.product(refills.STEPS, parts):
        yield Fault(layout, f"{part} killed at {step}", partial(refills.kill_at, step, part))


def power_cuts_in_refills(layout: Layout) -> Iterator[Fault]:
    for step in refills.STEPS:
        yield Fault(layout, f"power cut at {step}", partial(refills.cut_all_power_at, step))


def full_disks(layout: Layout) -> Iterator[Fault]:
    for role in (*ROLES, "proxy"):
        yield Fault(layout, f"full disk of the {role}", partial(faults.fill_disk, role))
    for step, part in itertools.product(("the first pass", "the source's stop"), ENDS):
        yield Fault(layout, f"full disk of the {part} at {step}", partial(refills.fill_disk_at, step, part))


def broken_links(layout: Layout) -> Iterator[Fault]:
    for role in (*ROLES, "every node"):
        yield Fault(layout, f"link to {role} cut", partial(faults.cut_links, role), spares_copies=True)
        yield Fault(layout, f"link to {role} stalled", partial(faults.stall_links, role), spares_copies=True)
        yield Fault(layout, f"link from {role} loses responses", partial(faults.lose_responses, role), spares_copies=True)
    for step, part in itertools.product(("the first pass", "the source's stop"), ENDS):
        yield Fault(layout, f"link to {part} cut at {step}", partial(refills.cut_link_at, step, part))
        yield Fault(layout, f"link to {part} stalled at {step}", partial(refills.stall_link_at, step, part))


def lost_leaders(layout: Layout) -> Iterator[Fault]:
    yield Fault(layout, "leader frozen", faults.freeze_leader, spares_copies=True)
    for others in ("Redis", "the nodes"):
        yield Fault(layout, f"leader cut from {others}", partial(faults.cut_leader_from, others), spares_copies=True)


FAULTS = [
    *crashes(THREE_NODES),
    *kills_in_refills(THREE_NODES, "proxy", *ENDS),
    *power_cuts_in_refills(THREE_NODES),
    *full_disks(THREE_NODES),
    *crashes(TWO_NODES),
    *kills_in_refills(TWO_NODES, "proxy", *ENDS),
    *broken_links(RELAYS),
    *crashes(REDIS),
    *lost_leaders(REDIS),
    *kills_in_refills(REDIS, "proxy"),
    *crashes(CAUSAL),
    *kills_in_refills(CAUSAL, "source"),
    Fault(MIXED, "bare nodes move under wrappers", faults.move_under_wrappers),
]


def rounds(seed: int, only: str) -> Iterator[list[Fault]]:
    """Each has all faults whose kind contains `only`. Those of one layout follow each other, so that they share a group."""
    rng = random.Random(seed)
    chosen = [fault for fault in FAULTS if only in fault.kind]
    layouts = list(dict.fromkeys(fault.layout for fault in chosen))
    while True:
        order = rng.sample(layouts, len(layouts))
        shuffled = rng.sample(chosen, len(chosen))
        yield [fault for layout in order for fault in shuffled if fault.layout is layout]
