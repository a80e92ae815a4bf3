"""The rows in which all contestants do the same work, in turns."""

import statistics
from collections.abc import Callable
from dataclasses import dataclass

import wrk
from contest import note
from tables import table
from testbed.group import PUBLIC
from testbed.waiting import Stuck

from .arena import Arena
from .contestants import Contestant, Standby
from .server import forget
from .services import Service, call, influxdb, tiny

LARGE_MB, SMALL_FILES = 256, 200
# Gives the rate of one turn, which takes so many seconds unless its work has a fixed size.
Measure = Callable[[Contestant, int], float]


def requests(path: str, clients: int, script: str = "") -> Measure:
    def measure(contestant: Contestant, seconds: int) -> float:
        door = contestant.door
        seen = wrk.run(door.logs, PUBLIC, clients, seconds, path, script, threads=1, host=door.address)
        if seen["errors"]:
            raise Stuck(f"{seen['errors']} requests for {path} failed at {door.name}")
        return seen["rate"]

    return measure


def stream(contestant: Contestant, _seconds: int) -> float:
    took = call(contestant.door, f"/stream/{LARGE_MB}")
    call(contestant.door, "/remove")
    return LARGE_MB / took


def warm_read(contestant: Contestant, _seconds: int) -> float:
    return LARGE_MB / call(contestant.door, "/read")


def cold_read(contestant: Contestant, seconds: int) -> float:
    call(contestant.door, "/forget/large")
    for copy in contestant.copies:
        forget(str(copy / "large"))
    return warm_read(contestant, seconds)


@dataclass
class Row:
    title: str
    measure: Measure
    # A request that prepares the data.
    first: str | None = None
    service: Service = tiny


def points(clients: int, who: str) -> Row:
    load = requests("/write?db=bench", clients, 'wrk.method = "POST"; wrk.body = "load,host=a value=1"')
    return Row(f"InfluxDB, {who}, writes/s", load, "/query?q=CREATE+DATABASE+bench", influxdb)


ROWS = {
    "sqlite-journal": Row("SQLite with a rollback journal, 1 client, commits/s", requests("/commit/delete", 1)),
    "sqlite-wal": Row("SQLite with WAL, 1 client, commits/s", requests("/commit/wal", 1)),
    "files": Row("new files of 4 KiB, not synced, 8 clients, files/s", requests("/create/1", 8)),
    "stream": Row(f"write and sync {LARGE_MB} MB, MB/s", stream),
    "read-cold": Row(f"cold read of {LARGE_MB} MB, MB/s", cold_read, f"/stream/{LARGE_MB}"),
    "read-warm": Row(f"warm read of {LARGE_MB} MB, MB/s", warm_read, f"/stream/{LARGE_MB}"),
    "read-small": Row("warm reads of 4 KiB, 8 clients, files/s", requests(f"/fetch/{SMALL_FILES}", 8), f"/create/{SMALL_FILES}"),
    "influxdb-1": points(1, "1 client"),
    "influxdb-8": points(8, "8 clients"),
}


def compare(arena: Arena, contestants: dict[str, Contestant], name: str, rounds: int, seconds: int) -> dict[str, list[float]]:
    """Each contestant's rates in one row, after a warm-up."""
    row = ROWS[name]
    rates: dict[str, list[float]] = {who: [] for who in contestants}
    for contestant in contestants.values():
        contestant.start(name, row.service)
        if row.first:
            call(contestant.door, row.first, "POST")
        row.measure(contestant, 1)
    for number in range(1, rounds + 1):
        for who, contestant in contestants.items():
            arena.flush()
            rates[who].append(row.measure(contestant, seconds))
            note(f"{name}, round {number}: {who}: {rates[who][-1]:,.0f}")
            if isinstance(contestant, Standby) and (trouble := contestant.group.trouble()):
                raise Stuck(f"{name} was not measured with two standbys: {trouble}")
    for contestant in contestants.values():
        contestant.stop()
    return rates


def report(results: dict[str, dict[str, list[float]]]) -> str:
    names = list(next(iter(results.values())))
    peers = [who for who in names if who != "standby" and "standby" in names]
    lines = []
    for name, rates in results.items():
        medians = {who: statistics.median(seen) for who, seen in rates.items()}
        cells = [f"{medians[who]:,.0f} ({min(seen):,.0f}-{max(seen):,.0f})" for who, seen in rates.items()]
        lines.append([ROWS[name].title, *cells, *(f"{medians['standby'] / medians[who]:.2f}" if medians[who] else "-" for who in peers)])
    return table(["median (lowest-highest)", *names, *(f"x {who}" for who in peers)], lines)
