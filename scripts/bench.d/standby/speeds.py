"""The rows in which all contestants do the same work, in turns."""

import contextlib
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import wrk
from contest import note
from machine import TICKS
from tables import table
from testbed.group import PUBLIC
from testbed.machine import Machine
from testbed.waiting import Stuck

from .arena import MODEL, Arena
from .contestants import Contestant
from .distance import apart
from .postgres import POSTGRES, transactions_per_second
from .server import forget
from .services import INFLUXDB, STATIC, STATIC_WITH_LOG, TINY, Service, call

OURS = ["standby", "background", "synced", "synced-background"]
LARGE_MB, SMALL_FILES = 256, 200
# Gives the rate of one turn, which takes so many seconds unless its work has a fixed size.
Measure = Callable[[Contestant, int], float]


def requests(path: str, clients: int, script: str = "", is_far: bool = False) -> Measure:
    def measure(contestant: Contestant, seconds: int) -> float:
        door = contestant.far_door if is_far else contestant.door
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
    service: Service = field(default_factory=lambda: TINY)
    # On a modelled disk.
    sync_ms: float = 1
    round_trip_ms: float = 0


def points(clients: int, who: str) -> Row:
    load = requests("/write?db=bench", clients, 'wrk.method = "POST"; wrk.body = "load,host=a value=1"')
    return Row(f"InfluxDB, {who}, writes/s", load, "/query?q=CREATE+DATABASE+bench", INFLUXDB)


def pgbench(clients: int, who: str, round_trip_ms: float = 0) -> Row:
    def measure(contestant: Contestant, seconds: int) -> float:
        return transactions_per_second(contestant.door, clients, seconds)

    return Row(f"pgbench, {who}, transactions/s", measure, service=POSTGRES, round_trip_ms=round_trip_ms)


def reads_beside_a_writer(contestant: Contestant, seconds: int) -> float:
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(transactions_per_second, contestant.door, 1, seconds)
        rate = transactions_per_second(contestant.door, 8, seconds, "--select-only")
    writer.result()
    return rate


def reading_rows(is_far: bool) -> dict[str, Row]:
    def select(contestant: Contestant, seconds: int) -> float:
        return transactions_per_second(contestant.far_door if is_far else contestant.door, 8, seconds, "--select-only")

    suffix, way = ("-far", "through a standby") if is_far else ("", "through the primary")
    files = requests("/ping", 32, is_far=is_far)
    connections = requests("/ping", 32, 'wrk.headers["Connection"] = "close"', is_far)
    return {
        f"select{suffix}": Row(f"`pgbench -S` {way}, queries/s", select, service=POSTGRES),
        f"static{suffix}": Row(f"static files {way}, requests/s", files, service=STATIC),
        f"connections{suffix}": Row(f"new connections {way}, requests/s", connections, service=STATIC),
        f"access-log{suffix}": Row(f"static files with an access log {way}, requests/s", files, service=STATIC_WITH_LOG),
    }


READING_ROWS = reading_rows(is_far=False) | reading_rows(is_far=True)
DATABASE_ROWS = ["pgbench-8", "distant-pgbench", "distant-reads"]
ROWS = {
    "pgbench-1": pgbench(1, "1 client"),
    "pgbench-8": pgbench(8, "8 clients"),
    "distant-pgbench": pgbench(8, "8 clients, round trips of 2 ms", round_trip_ms=2),
    "distant-reads": Row(
        "`pgbench -S` beside one writer, round trips of 2 ms, queries/s", reads_beside_a_writer, service=POSTGRES, round_trip_ms=2
    ),
    "own-files": Row("8 clients sync their own files, syncs of 5 ms, writes/s", requests("/save", 8), sync_ms=5),
    "sqlite-journal": Row("SQLite with a rollback journal, 1 client, commits/s", requests("/commit/delete", 1)),
    "sqlite-wal": Row("SQLite with WAL, 1 client, commits/s", requests("/commit/wal", 1)),
    "files": Row("new files of 4 KiB, not synced, 8 clients, files/s", requests("/create/1", 8)),
    "stream": Row(f"write and sync {LARGE_MB} MB, MB/s", stream),
    "read-cold": Row(f"cold read of {LARGE_MB} MB, MB/s", cold_read, f"/stream/{LARGE_MB}"),
    "read-warm": Row(f"warm read of {LARGE_MB} MB, MB/s", warm_read, f"/stream/{LARGE_MB}"),
    "read-small": Row("warm reads of 4 KiB, 8 clients, files/s", requests(f"/fetch/{SMALL_FILES}", 8), f"/create/{SMALL_FILES}"),
    "influxdb-1": points(1, "1 client"),
    "influxdb-8": points(8, "8 clients"),
    **READING_ROWS,
}
# A modelled disk has syncs, and no bandwidth. So what streams is measured on the real one.
ROWS_BY_DISK = {
    "modelled": [name for name in ROWS if not name.startswith(("stream", "read")) and name not in {*READING_ROWS, "distant-reads"}],
    "shared": ["sqlite-wal", "stream", "read-cold", "read-warm", "read-small", "influxdb-8"],
}


@dataclass
class Turns:
    """What one contestant has reached in one row, round by round."""

    rates: list[float] = field(default_factory=list)
    # Of all processes on the machine of the service.
    microseconds_per_operation: list[float] = field(default_factory=list)


# By row and contestant.
Results = dict[str, dict[str, Turns]]


def processor_seconds(machine: Machine) -> float:
    """Includes processes that have ended. The store and the disk's model are left out."""
    ticks = 0
    for pid in machine.processes():
        with contextlib.suppress(OSError):
            name, facts = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)
            if not name.endswith(("(etcd", f"({MODEL}")):
                ticks += sum(map(int, facts.split()[11:15]))
    return ticks / TICKS


def take_turn(contestant: Contestant, row: Row, seconds: int, turns: Turns) -> None:
    with apart(contestant.machines, row.round_trip_ms):
        before = processor_seconds(contestant.door)
        rate = row.measure(contestant, seconds)
        # A process that ends during the count is missed, as PostgreSQL's do when their clients have gone.
        time.sleep(0.1)
        used = processor_seconds(contestant.door) - before

    if trouble := contestant.trouble():
        raise Stuck(f"'{row.title}' was not measured with three copies: {trouble}")
    turns.rates.append(rate)
    turns.microseconds_per_operation.append(used * 1e6 / max(1, rate * seconds))


def compare(arena: Arena, contestants: dict[str, Contestant], name: str, rounds: int, seconds: int) -> dict[str, Turns]:
    """Measures one row, after a warm-up."""
    row = ROWS[name]
    able = {who: contestant for who, contestant in contestants.items() if contestant.can_run(row.service)}
    results = {who: Turns() for who in able}

    arena.set_sync_time(row.sync_ms)
    for contestant in able.values():
        contestant.start(name, row.service)
        if row.first:
            call(contestant.door, row.first, "POST")
        row.measure(contestant, 1)

    for number in range(1, rounds + 1):
        for who, contestant in able.items():
            arena.flush()
            take_turn(contestant, row, seconds, results[who])
            note(f"{name}, round {number}: {who}: {results[who].rates[-1]:,.0f}")

    for contestant in able.values():
        contestant.stop()
    arena.trim()
    return results


def contestants_in(results: Results) -> list[str]:
    return list(dict.fromkeys(who for row in results.values() for who in row))


def spread(turns: Turns | None) -> str:
    return f"{statistics.median(turns.rates):,.0f} ({min(turns.rates):,.0f}-{max(turns.rates):,.0f})" if turns else "-"


def ratio(ours: Turns, theirs: Turns | None) -> str:
    their_rate = statistics.median(theirs.rates) if theirs else 0
    return f"{statistics.median(ours.rates) / their_rate:.2f}" if their_rate else "-"


def modes_table(results: Results) -> str:
    """Each of our modes against PostgreSQL's own replication."""
    modes = [who for who in contestants_in(results) if who in OURS]
    lines = [
        [ROWS[name].title, spread(row.get("postgres")), *(f"{spread(row[who])}, {ratio(row[who], row.get('postgres'))} x" for who in modes)]
        for name, row in results.items()
    ]
    return table(["median (lowest-highest)", "postgres", *modes], lines)


def rates_table(results: Results) -> str:
    names = contestants_in(results)
    peers = [who for who in names if who not in OURS and "standby" in names]

    lines = [
        [ROWS[name].title, *(spread(row.get(who)) for who in names), *(ratio(row["standby"], row.get(who)) for who in peers)]
        for name, row in results.items()
    ]
    return table(["median (lowest-highest)", *names, *(f"x {who}" for who in peers)], lines)


def processor_table(results: Results) -> str:
    names = contestants_in(results)

    def median(turns: Turns | None) -> str:
        return f"{statistics.median(turns.microseconds_per_operation):,.0f}" if turns else "-"

    lines = [[ROWS[name].title.rsplit(",", 1)[0], *(median(row.get(who)) for who in names)] for name, row in results.items()]
    return table(["the primary's processor time, µs per operation", *names], lines)
