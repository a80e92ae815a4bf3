"""What a fault acts on: a group under load, and its logs."""

import random
import re
import time
from dataclasses import dataclass

from group import Group, address
from load import Load
from testbed.machine import Machine


class LogTail:
    """What a program logs from now on."""

    def __init__(self, machine: Machine, program: str) -> None:
        self._path = machine.logs / f"{machine.name}-{program}.log"
        self._start = self._path.stat().st_size if self._path.exists() else 0

    def line_with(self, words: str) -> str | None:
        with self._path.open(errors="replace") as log:
            log.seek(self._start)
            return next((line for line in log if words in line and line.endswith("\n")), None)


@dataclass
class Scene:
    group: Group
    load: Load
    random: random.Random

    def node(self, role: str) -> Machine:
        """The "primary", or a "follower"."""
        primary, *followers = self.group.by_role()
        return primary if role == "primary" else self.random.choice(followers)

    def linger(self, least: float, most: float) -> None:
        end = time.monotonic() + self.random.uniform(least, most)
        self.group.wait(lambda: "time stands still" if time.monotonic() < end else None)

    def until_served(self, proxies: list[Machine] | None = None) -> None:
        since = time.monotonic()
        self.group.wait(lambda: self.load.unserved(since, proxies))

    def until_whole(self) -> None:
        """Returns when clients are served, and all nodes are usable."""
        self.until_served()
        self.group.wait(self.group.trouble)
        self.until_served()

    def replace_if_it_has_failed_writes(self, node: Machine) -> None:
        """The only help that a group gets. Healing refills a node once, and only with grounds (rule 8)."""
        group = self.group
        differs = re.compile(rf"{re.escape(address(node))} +out-of-sync +It responded to write \d+ with 500")

        def trouble() -> str | None:
            status = group.command("status").stdout
            if differs.search(status) and "Healing waits for a person" in status:
                group.run.counts["nodes replaced by command"] += 1
                source = next(other for other in group.nodes if other is not node)
                group.must("node", "replace", address(node), "--with", address(source), "--yes")
            return group.trouble()

        self.until_served()
        group.wait(trouble, every=0.5)
