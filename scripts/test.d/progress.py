"""Shortens the output of cargo and nextest to what has gone wrong, and a line of progress now and then."""

import re
import time
from collections.abc import Callable, Iterable, Iterator

SECONDS_BETWEEN_LINES = 20

COLOUR = re.compile(r"\x1b\[[0-9;]*m")
PASSED = re.compile(r" *PASS \[[^]]*\] \( *(\d+)/(\d+)\)")
COMPILING = re.compile(r" *Compiling (\S+) v")
# The summary at the end of the run says the same, or it is of no interest.
ROUTINE = re.compile(r" *(Download(ing|ed) |Finished `|Nextest run ID |Summary \[|─+$)")
OF_PASSED_DOCTESTS = re.compile(r"running \d+ tests?$|test result: ok\.|all doctests ran in |\.*$")


def shortened(lines: Iterable[str], clock: Callable[[], float] = time.monotonic) -> Iterator[str]:
    """Passes on each line that it does not know, so that no failure is hidden."""
    crates = 0
    last_shown = clock()

    for line in lines:
        plain = COLOUR.sub("", line)
        if passed := PASSED.match(plain):
            progress = f"{passed[1]} of {passed[2]} tests have run"
        elif compiling := COMPILING.match(plain):
            crates += 1
            progress = f"compiling crate {crates}, {compiling[1]}"
        else:
            if not (ROUTINE.match(plain) or OF_PASSED_DOCTESTS.match(plain)):
                yield line
            continue

        if clock() - last_shown >= SECONDS_BETWEEN_LINES:
            last_shown = clock()
            yield f"   {progress}\n"
