"""What the soaks in namespaces have in common: arguments, folders, and the record of what was found."""

import argparse
import os
import random
import shutil
import statistics
import subprocess
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path

from .namespaces import mount_memory


def parse(parser: argparse.ArgumentParser, program: str, kinds: list[str]) -> argparse.Namespace:
    """Adds the arguments of every soak to the parser's own, and checks them."""
    parser.add_argument("--faults", type=int, default=200, help="how many (200)")
    parser.add_argument("--seed", type=int, default=os.environ.get("SEED") or random.randrange(10**6))
    parser.add_argument("--only", default="", metavar="TEXT", help=f"only faults whose name contains this, such as '{kinds[0]}'")
    parser.add_argument("--bin", type=Path, default=os.environ.get("MUSTER_BIN"), metavar="DIR", help=f"where {program} is (MUSTER_BIN)")
    options = parser.parse_args()
    if options.bin is None or not os.access(options.bin / program, os.X_OK):
        parser.error(f"there is no program {program} in {options.bin}")
    if options.faults < 1:
        parser.error("--faults must be at least 1")
    if not any(options.only in kind for kind in kinds):
        parser.error(f"no fault's name contains '{options.only}'")
    return options


def clock(moment: float) -> str:
    """A reading of the monotonic clock as the logs show it."""
    wall = time.time() - time.monotonic() + moment
    return time.strftime("%H:%M:%S", time.gmtime(wall)) + f".{int(wall % 1 * 1000):03}"


def print_times(title: str, rows: dict[str, list[float]]) -> None:
    width = max(map(len, [title, *rows])) + 2
    print(f"\n{title:{width}}{'faults':>7}{'median':>9}{'longest':>9}")
    for name, times in sorted(rows.items()):
        print(f"{name:{width}}{len(times):7}{statistics.median(times):7.1f} s{max(times):7.1f} s")


class Run:
    def __init__(self, program: Path, seed: int) -> None:
        self.seed, self.started = seed, time.monotonic()
        self.logs = Path(tempfile.mkdtemp(prefix="muster-soak-"))
        # In memory, so that a busy disk is no further fault. A kill loses nothing that was written, with or without a disk.
        self.data = self.logs / "data"
        mount_memory(self.data)
        # A build must not replace the program between a kill and the restart.
        self.program = Path(shutil.copy(program, self.data))
        self.violations: Counter[str] = Counter()
        self.counts: Counter[str] = Counter()
        # The pauses of writes for each kind of fault.
        self.pauses: defaultdict[str, list[float]] = defaultdict(list)
        # Other times, in seconds, which are only reported.
        self.measurements: defaultdict[str, list[float]] = defaultdict(list)

    def report(self, violations: Iterable[tuple[str, str]]) -> None:
        """Counts broken promises, each a kind and a description, and prints the first of each kind."""
        found = list(violations)
        for kind, count in Counter(kind for kind, _ in found).items():
            self.violations[kind] += count
            print(f"    VIOLATION, {kind} ({count}): {next(text for other, text in found if other == kind)}")

    def finish(self, title: str) -> int:
        """Prints the tables of times and the verdict, and removes the logs of a run that passed. Returns the exit code."""
        print_times(title, self.pauses)
        if self.measurements:
            print_times("other times", self.measurements)

        print(", ".join(f"{what}: {count}" for what, count in sorted(self.counts.items())))
        faults = sum(map(len, self.pauses.values()))
        verdict = f"FAILED with {dict(self.violations)}; see {self.logs}" if self.violations else "passed"
        print(f"{faults} faults in {time.monotonic() - self.started:.0f} s, seed {self.seed}: {verdict}")
        if not self.violations and not os.environ.get("KEEP_TEMP"):
            subprocess.run(["umount", "--lazy", self.data], check=True)
            shutil.rmtree(self.logs)
        return 1 if self.violations else 0
