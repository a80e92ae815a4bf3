"""The rows of standby-runner alone: a switchover, and the refill of a killed primary with the memory that it takes."""

import functools
import itertools
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from testbed.group import PUBLIC
from testbed.machine import Machine
from testbed.network import ask

from .contestants import Standby, bare
from .services import LONG, await_service, call, tiny

# Titles with their figures.
Figures = Iterator[tuple[str, str]]
SWITCHOVERS = 5


def one_switchover(standby: Standby) -> tuple[float, int]:
    """The longest time without a write for a client at a standby that connects anew each time, and its failed requests."""
    door, failed = standby.group.by_role()[1], 0
    call(door, "/commit/wal")
    answers = [time.monotonic()]
    with ThreadPoolExecutor(1) as pool:
        command = pool.submit(standby.group.switch_over)
        settled = pool.submit(standby.settle)
        while not settled.done():
            if ask(door, PUBLIC, "/commit/wal", timeout=60)[0] == 200:
                answers.append(time.monotonic())
            else:
                failed += 1
            time.sleep(0.005)
    command.result()
    settled.result()
    call(door, "/commit/wal")
    return max(later - earlier for earlier, later in itertools.pairwise([*answers, time.monotonic()])), failed


def restarts(standby: Standby) -> Iterator[float]:
    """The seconds that the service itself needs from SIGTERM to its next write."""
    alone = bare(standby.arena, "alone")
    alone.start("restart", tiny)
    call(alone.door, "/commit/wal")
    for _ in range(SWITCHOVERS):
        began = time.monotonic()
        alone.stop()
        alone.door.revive()
        await_service(alone.door, every=0.005)
        call(alone.door, "/commit/wal")
        yield time.monotonic() - began
    alone.door.kill()


def switchover(standby: Standby) -> Figures:
    pauses, failed = zip(*(one_switchover(standby) for _ in range(SWITCHOVERS)), strict=True)
    yield f"{SWITCHOVERS} switchovers: median/longest pause", f"{statistics.median(pauses) * 1000:,.0f}/{max(pauses) * 1000:,.0f} ms"
    yield f"{SWITCHOVERS} switchovers: failed requests", str(sum(failed))
    yield "the service's own stop and start", f"{statistics.median(restarts(standby)) * 1000:,.0f} ms"


def peak_mib(machine: Machine) -> float:
    """The highest resident memory of the runner since its start, without its guard and the service."""
    (pid,) = machine.pids("runner")
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def traffic(machine: Machine) -> int:
    """Bytes to and from a machine."""
    counters = Path("/proc/net/dev").read_text().split(f"{machine.name}:")[1].split()
    return int(counters[0]) + int(counters[8])


def refill(what: str, gigabytes: int, fill: str, change: str, standby: Standby) -> Figures:
    """Writes the data, kills the primary, changes a little at its successor, and lets it return."""
    standby.arena.need_space(3 * gigabytes + 5)
    yield f"{what}: written in", f"{call(standby.door, fill):.1f} s"
    standby.arena.flush()
    standby.settle(LONG)
    old, *others = standby.group.by_role()
    yield f"{what}: peak RSS of primary/standby", f"{peak_mib(old):.0f}/{max(map(peak_mib, others)):.0f} MiB"
    old.kill("runner")
    await_service(others[0])
    call(others[0], change)
    began, before = time.monotonic(), traffic(old)
    old.revive()
    standby.settle(LONG)
    yield f"{what}: refill after 100 changes", f"{time.monotonic() - began:.1f} s, {(traffic(old) - before) / 1e6:,.1f} MB sent"
    yield f"{what}: peak RSS of the refill's source/target", f"{peak_mib(standby.door):.0f}/{peak_mib(old):.0f} MiB"


ROWS: dict[str, Callable[[Standby], Figures]] = {
    "switchover": switchover,
    "refill-1gb": functools.partial(refill, "a file of 1 GB", 1, "/stream/1000", "/scribble/100"),
    "refill-files": functools.partial(refill, "100,000 files", 1, "/create/100000", "/create/100"),
    "refill-10gb": functools.partial(refill, "a file of 10 GB", 10, "/stream/10000", "/scribble/100"),
}
