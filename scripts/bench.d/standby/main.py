"""Measures standby-runner against a bare disk, GlusterFS, and PostgreSQL's own replication. Called by scripts/bench."""

import argparse
import os
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from contest import note
from machine import fsync_p50
from tables import table
from testbed import namespaces
from testbed.group import FUSE_PROBE
from testbed.network import Router
from testbed.waiting import Stuck

from . import file_tools, operations, speeds
from .arena import Arena, ModelledArena
from .contestants import Contestant, OwnReplication, Standby, bare, glusterfs, haproxy

CONTESTANTS = ["bare", "standby", "background", "synced", "synced-background", "gluster", "postgres", "haproxy"]
ROWS_ALONE = operations.ROWS | file_tools.ROWS
MODELLED = """### A service on three copies

Each machine is a set of namespaces, and all share this host's processors. Each has a modelled disk: an ext4 in memory, whose sync \
sleeps for 1 ms and queues behind nothing. `bare` is one copy, `standby` is standby-runner with two standbys, and `background` is \
the same with `--standbys-sync background`. `gluster` is GlusterFS with three replicas, its settings for databases and strict locks. \
`postgres` is PostgreSQL's own replication to two synchronous standbys. Clients connect to the machine of the service: to the gate, \
or else to HAProxy as a TCP relay. pgbench has the scale 10. Except for PostgreSQL and InfluxDB, the service is a small server in \
Python. Rates are from {rounds} rounds of {seconds} s, and the ratios are those of `standby`."""
MODES = """### A database with distant standbys

The machines are as above. `synced` is `--failover-keeps synced`, and `synced-background` adds `--standbys-sync background`. The \
ratios are against PostgreSQL's own replication."""
READS = """### Reads

The machines are as above. `haproxy` is one copy behind HAProxy in TCP mode, which runs on the service's machine or, for the rows \
through a standby, on another one. There it connects straight to the service, whereas a standby passes its clients to the primary's \
gate, encrypted. pgbench has 8 clients. One nginx process serves a file of 600 bytes to 32 clients."""
SHARED = """### On one real disk

Here each copy has its own ext4 on a loop device, which syncs 4 KiB in {sync:.2f} ms, but all share one disk. So three copies wait \
for each other, as they do not on three machines."""
ALONE = """### Switchovers and catching up

These rows use the real disk. Each returning machine has missed 100 MB: overwrites all over the large file, or new files of 4 KiB. \
The time runs from the start of its runner until `status` exits with 0. Listings and backups use cached files of 1 KiB, \
and the times of backups are processor time."""


def add_choice(parser: argparse.ArgumentParser, flag: str, names: list[str]) -> None:
    def some(text: str) -> list[str]:
        words = tuple(text.split(","))
        if unknown := [word for word in words if not any(name.startswith(word) for name in names)]:
            raise argparse.ArgumentTypeError(f"'{unknown[0]}' is none of {', '.join(names)}")
        return [name for name in names if name.startswith(words)]

    parser.add_argument(flag, type=some, default=names, metavar="A,B", help=f"some of these, or their beginnings: {', '.join(names)}")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/bench --standby", description=__doc__)
    add_choice(parser, "--rows", [*speeds.ROWS, *ROWS_ALONE])
    add_choice(parser, "--contestants", CONTESTANTS)
    add_choice(parser, "--disks", list(speeds.ROWS_BY_DISK))
    parser.add_argument("--rounds", type=int, default=3, help="rounds over all contestants (3)")
    parser.add_argument("--seconds", type=int, default=2, help="seconds for each contestant and round (2)")
    parser.add_argument("--bin", type=Path, default=os.environ.get("MUSTER_BIN"), metavar="DIR", help="where standby-runner is")
    parser.add_argument("--work", type=Path, required=True, metavar="DIR", help="for logs, and the images of the shared disk")
    options = parser.parse_args()
    if min(options.rounds, options.seconds) < 1:
        parser.error("--rounds and --seconds must be at least 1")
    if not speeds.ROWS.keys() & options.rows:
        options.contestants = ["standby"]
    if set(speeds.OURS) & set(options.contestants) and not (options.bin and os.access(options.bin / "standby-runner", os.X_OK)):
        parser.error(f"there is no program standby-runner in {options.bin}")
    return options


def contest(arena: Arena, options: argparse.Namespace, rows: list[str], *names: str) -> speeds.Results:
    makers: dict[str, Callable[[], Contestant]] = {
        "bare": lambda: bare(arena),
        "standby": lambda: Standby(arena, options.bin / "standby-runner"),
        "background": lambda: Standby(arena, options.bin / "standby-runner", "background", "--standbys-sync=background"),
        "synced": lambda: Standby(arena, options.bin / "standby-runner", "synced", "--failover-keeps=synced"),
        "synced-background": lambda: Standby(
            arena, options.bin / "standby-runner", "both", "--failover-keeps=synced", "--standbys-sync=background"
        ),
        "haproxy": lambda: haproxy(arena),
        "gluster": lambda: glusterfs(arena),
        "postgres": lambda: OwnReplication(arena),
    }
    contestants = {name: makers[name]() for name in options.contestants if name in names}
    results = {row: speeds.compare(arena, contestants, row, options.rounds, options.seconds) for row in rows}

    for contestant in contestants.values():
        for machine in contestant.machines:
            machine.kill()
    return results


def measure_alone(arena: Arena, options: argparse.Namespace, rows: list[str]) -> str:
    standby = Standby(arena, options.bin / "standby-runner", "alone")
    figures = []
    for row in rows:
        for figure in ROWS_ALONE[row](standby, row):
            note(": ".join(figure))
            figures.append(figure)
        standby.stop()
        arena.trim()
    return table(["standby-runner alone", "measured"], figures)


def measure(logs: Path, options: argparse.Namespace) -> list[Arena]:
    """Prints a section for each kind of row that was chosen."""
    arenas: list[Arena] = []

    def new_arena(kind: type[Arena], name: str) -> Arena:
        (logs / name).mkdir()
        arenas.append(kind(logs / name))
        return arenas[-1]

    def rows_on(disk: str) -> list[str]:
        return [row for row in speeds.ROWS_BY_DISK[disk] if row in options.rows and disk in options.disks]

    if rows := rows_on("modelled"):
        results = contest(new_arena(ModelledArena, "modelled"), options, rows, "bare", "standby", "background", "gluster", "postgres")
        setting = MODELLED.format(rounds=options.rounds, seconds=options.seconds)
        print(setting, speeds.rates_table(results), speeds.processor_table(results), sep="\n\n", end="\n\n")

    has_modes = {"synced", "synced-background"} & set(options.contestants) and "modelled" in options.disks
    if has_modes and (rows := [row for row in speeds.DATABASE_ROWS if row in options.rows]):
        results = contest(new_arena(ModelledArena, "modes"), options, rows, "standby", "synced", "synced-background", "postgres")
        print(MODES, speeds.modes_table(results), sep="\n\n", end="\n\n")

    if "modelled" in options.disks and (rows := [row for row in speeds.READING_ROWS if row in options.rows]):
        results = contest(new_arena(ModelledArena, "reads"), options, rows, "standby", "haproxy")
        print(READS, speeds.rates_table(results), sep="\n\n", end="\n\n")

    if rows := rows_on("shared"):
        arena = new_arena(Arena, "shared")
        setting = SHARED.format(sync=fsync_p50(arena.disks[0], 100))
        print(setting, speeds.rates_table(contest(arena, options, rows, "bare", "standby", "gluster")), sep="\n\n", end="\n\n")

    if "standby" in options.contestants and (rows := [row for row in options.rows if row in ROWS_ALONE]):
        print(ALONE, measure_alone(new_arena(Arena, "alone"), options, rows), sep="\n\n")
    return arenas


def main() -> None:
    options = arguments()
    if lack := namespaces.enter(f"{FUSE_PROBE} && true </dev/loop-control", real_root=True):
        print(f"Not measured, because it needs root, namespaces, loop devices and /dev/fuse: {lack}")
        return
    options.work.mkdir(parents=True, exist_ok=True)
    logs = Path(tempfile.mkdtemp(prefix="standby-", dir=options.work.resolve()))
    # PostgreSQL runs as a user of its own.
    logs.chmod(0o755)
    Router()

    try:
        arenas = measure(logs, options)
    except Stuck as why:
        sys.exit(f"bench: {why}; the logs are kept in {logs}")
    if os.environ.get("KEEP_TEMP"):
        note(f"the logs are kept in {logs}")
    else:
        for arena in arenas:
            arena.remove()
        logs.rmdir()


if __name__ == "__main__":
    main()
