"""Measures a bare disk, standby-runner with two standbys, and GlusterFS with three replicas. Called by scripts/bench."""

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
from testbed.waiting import Stuck

from . import operations, speeds
from .arena import Arena
from .contestants import Contestant, Standby, bare, glusterfs
from .services import tiny

SETTING = """### A service on three copies

Each machine is a set of namespaces. Each copy has its own ext4 on a loop device, which syncs 4 KiB in {sync:.2f} ms, but all \
share one disk. `bare` is one copy, `standby` is standby-runner with two standbys, and `gluster` is GlusterFS with three replicas, \
its settings for databases and strict locks. Clients connect to the machine of the service: to the gate, or else to HAProxy as a \
TCP relay. Except for InfluxDB, the service is a small server in Python. Rates are from {rounds} rounds of {seconds} s."""


def add_choice(parser: argparse.ArgumentParser, flag: str, names: list[str]) -> None:
    def some(text: str) -> list[str]:
        words = tuple(text.split(","))
        if unknown := [word for word in words if not any(name.startswith(word) for name in names)]:
            raise argparse.ArgumentTypeError(f"'{unknown[0]}' is none of {', '.join(names)}")
        return [name for name in names if name.startswith(words)]

    parser.add_argument(flag, type=some, default=names, metavar="A,B", help=f"some of these, or their beginnings: {', '.join(names)}")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/bench --standby", description=__doc__)
    add_choice(parser, "--rows", [*speeds.ROWS, *operations.ROWS])
    add_choice(parser, "--contestants", ["bare", "standby", "gluster"])
    parser.add_argument("--rounds", type=int, default=3, help="rounds over all contestants (3)")
    parser.add_argument("--seconds", type=int, default=2, help="seconds for each contestant and round (2)")
    parser.add_argument("--bin", type=Path, default=os.environ.get("MUSTER_BIN"), metavar="DIR", help="where standby-runner is")
    parser.add_argument("--work", type=Path, required=True, metavar="DIR", help="for logs and disk images; on a tmpfs, syncs share no disk")
    options = parser.parse_args()
    if min(options.rounds, options.seconds) < 1:
        parser.error("--rounds and --seconds must be at least 1")
    if not speeds.ROWS.keys() & options.rows:
        options.contestants = ["standby"]
    if "standby" in options.contestants and not (options.bin and os.access(options.bin / "standby-runner", os.X_OK)):
        parser.error(f"there is no program standby-runner in {options.bin}")
    return options


def measure(arena: Arena, options: argparse.Namespace) -> None:
    makers: dict[str, Callable[[Arena], Contestant]] = {
        "bare": bare,
        "standby": lambda arena: Standby(arena, options.bin / "standby-runner"),
        "gluster": glusterfs,
    }
    print(SETTING.format(sync=fsync_p50(arena.disks[0], 100), rounds=options.rounds, seconds=options.seconds))
    contestants = {name: makers[name](arena) for name in options.contestants}
    if rows := [row for row in options.rows if row in speeds.ROWS]:
        print("\n" + speeds.report({row: speeds.compare(arena, contestants, row, options.rounds, options.seconds) for row in rows}))
    standby, figures = contestants.get("standby"), []
    if isinstance(standby, Standby) and (rows := [row for row in options.rows if row in operations.ROWS]):
        for row in rows:
            standby.start(row, tiny)
            for figure in operations.ROWS[row](standby):
                note(": ".join(figure))
                figures.append(figure)
            standby.stop()
        print("\n" + table(["standby-runner alone", "measured"], figures))


def main() -> None:
    options = arguments()
    if lack := namespaces.enter(f"{FUSE_PROBE} && true </dev/loop-control", real_root=True):
        print(f"Not measured, because it needs root, namespaces, loop devices and /dev/fuse: {lack}")
        return
    options.work.mkdir(parents=True, exist_ok=True)
    logs = Path(tempfile.mkdtemp(prefix="standby-", dir=options.work.resolve()))
    try:
        measure(arena := Arena(logs), options)
    except Stuck as why:
        sys.exit(f"bench: {why}; the logs are kept in {logs}")
    if os.environ.get("KEEP_TEMP"):
        note(f"the logs are kept in {logs}")
    else:
        arena.remove()


if __name__ == "__main__":
    main()
