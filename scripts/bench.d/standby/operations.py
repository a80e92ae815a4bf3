"""The rows of standby-runner alone: a switchover, a killed runner, and catching up beside little and much data."""

import functools
import itertools
import os
import signal
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from testbed.group import PUBLIC
from testbed.machine import Machine, send
from testbed.network import ask
from testbed.waiting import wait

from .contestants import Standby, bare
from .server import BLOCK, MB
from .services import LONG, TINY, call

# Titles with their figures.
Figures = Iterator[tuple[str, str]]
SWITCHOVERS = 5
EXPIRY_SECONDS = 5
SECONDS_UNTIL_IDLE = 22
# The times of the files that all copies get directly.
PLANTED = (1, 1)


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
    alone.start("restart", TINY)
    call(alone.door, "/commit/wal")
    for _ in range(SWITCHOVERS):
        began = time.monotonic()
        alone.door.terminate("service")
        alone.door.revive()
        TINY.wait_at(alone.door, every=0.005)
        call(alone.door, "/commit/wal")
        yield time.monotonic() - began
    alone.door.kill()


def switchover(standby: Standby, row: str) -> Figures:
    standby.start(row, TINY)
    pauses, failed = zip(*(one_switchover(standby) for _ in range(SWITCHOVERS)), strict=True)
    yield f"{SWITCHOVERS} switchovers: median/longest pause", f"{statistics.median(pauses) * 1000:,.0f}/{max(pauses) * 1000:,.0f} ms"
    yield f"{SWITCHOVERS} switchovers: failed requests", str(sum(failed))
    yield "the service's own stop and start", f"{statistics.median(restarts(standby)) * 1000:,.0f} ms"


def one_killed_runner(standby: Standby) -> float:
    """The time from the signal until a client of a standby has written."""
    primary, door, _ = standby.group.by_role()
    call(door, "/commit/wal")

    killed = time.monotonic()
    send(primary.pids("runner"), signal.SIGKILL)
    wait(lambda: None if ask(door, PUBLIC, "/commit/wal", timeout=60)[0] == 200 else "no write succeeds", every=0.005)
    pause = time.monotonic() - killed

    primary.kill("runner")
    primary.revive("runner")
    standby.settle()
    # A runner that was killed contends again only after an expiry.
    time.sleep(EXPIRY_SECONDS)
    return pause


def killed_runner(standby: Standby, row: str) -> Figures:
    standby.start(row, TINY)
    pauses = [one_killed_runner(standby) for _ in range(SWITCHOVERS)]
    yield f"{SWITCHOVERS} killed runners: median/longest pause", f"{statistics.median(pauses) * 1000:,.0f}/{max(pauses) * 1000:,.0f} ms"


def peak_mib(machine: Machine) -> float:
    """The highest resident memory of the runner since its start, without its guard and the service."""
    (pid,) = machine.pids("runner")
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def traffic(machine: Machine) -> int:
    """Bytes to and from a machine."""
    counters = Path("/proc/net/dev").read_text().split(f"{machine.name}:")[1].split()
    return int(counters[0]) + int(counters[8])


def large_file(gigabytes: int, folder: Path) -> None:
    with (folder / "large").open("wb") as file:
        for number in range(gigabytes * 1000):
            file.write(number.to_bytes(8) + BLOCK[8:MB])
    os.utime(folder / "large", PLANTED)


def empty_files(count: int, folder: Path) -> None:
    for thousand in range(count // 1000):
        directory = folder / f"old-{thousand}"
        directory.mkdir()
        for number in range(1000):
            os.mknod(path := f"{directory}/{number}")
            os.utime(path, PLANTED)
        os.utime(directory, PLANTED)


def plant(standby: Standby, make: Callable[[Path], None]) -> None:
    """Puts the same files into all three copies while the runners are stopped, which is much faster than a fill."""
    for machine in standby.group.by_role():
        machine.terminate("runner")

    for machine in standby.machines:
        make(standby.group.data(machine))
        os.utime(standby.group.data(machine), PLANTED)
    standby.arena.flush()

    for machine in standby.machines:
        # A start looks for files that are newer than the marks.
        (standby.group.state(machine) / "copy.json").touch()
        machine.revive()
    standby.settle(LONG)


def return_of(standby: Standby, machine: Machine) -> str:
    """Starts a machine again, and waits until `status` exits with 0."""
    standby.arena.flush()
    before = traffic(machine)
    began = time.monotonic()

    machine.revive()
    standby.settle(LONG)
    return f"{time.monotonic() - began:.1f} s, {(traffic(machine) - before) / MB:,.0f} MB sent"


def catch_up(what: str, gigabytes: int, make: Callable[[Path], None], miss: str, standby: Standby, row: str) -> Figures:
    """`miss` is a request that writes 100 MB."""
    standby.arena.need_space(3 * gigabytes + 5)
    standby.start(row, TINY)
    plant(standby, make)

    primary, absent, third = standby.group.by_role()
    absent.terminate("runner")
    call(primary, miss)
    yield f"{what}: a stopped standby is in sync again", return_of(standby, absent)
    yield f"{what}: peak RSS of primary/standby", f"{peak_mib(primary):.0f}/{peak_mib(absent):.0f} MiB"

    # What was in use in the last two checkpoints is compared too, and should not count as missed.
    time.sleep(SECONDS_UNTIL_IDLE)
    primary.reboot()
    TINY.wait_at(third)
    call(third, miss)
    yield f"{what}: the primary, after a power cut", return_of(standby, primary)


def beside_a_file(gigabytes: int) -> Callable[[Standby, str], Figures]:
    return functools.partial(catch_up, f"a file of {gigabytes} GB", gigabytes, functools.partial(large_file, gigabytes), "/scribble/100")


def beside_files(count: int) -> Callable[[Standby, str], Figures]:
    return functools.partial(catch_up, f"{count:,} empty files", 1, functools.partial(empty_files, count), "/create/24400")


ROWS: dict[str, Callable[[Standby, str], Figures]] = {
    "switchover": switchover,
    "killed-runner": killed_runner,
    "refill-1gb": beside_a_file(1),
    "refill-10gb": beside_a_file(10),
    "refill-files": beside_files(100_000),
    "refill-million": beside_files(1_000_000),
}
