"""Waits that end."""

import os
import time
from collections.abc import Callable

PATIENCE = float(os.environ.get("TEST_PATIENCE", "1"))
# Says what is still wrong, or None.
Trouble = Callable[[], str | None]


class Stuck(Exception):
    """The run cannot go on."""


def wait(trouble: Trouble, crashes: Callable[[], list[str]] = list, seconds: float = 30, every: float = 0.05) -> None:
    """Waits until `trouble` finds none. Gives up at once if `crashes` finds any."""
    deadline = time.monotonic() + seconds * PATIENCE
    while not (crashed := crashes()):
        if not (found := trouble()):
            return
        if time.monotonic() > deadline:
            raise Stuck(f"after {seconds * PATIENCE:.0f} s, {found}")
        time.sleep(every)
    raise Stuck("; ".join(crashed))
