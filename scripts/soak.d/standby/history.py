"""Compares what clients were told of one ledger with what it holds afterwards."""

import bisect
import itertools
from collections import Counter
from collections.abc import Iterator

from load import Request

LOST = "acknowledged write lost"


def violations(name: str, before: list[int], requests: list[Request], after: list[int]) -> Iterator[tuple[str, str]]:
    """Kind and description of each broken promise. Every write has its own number, so an answer names one state of the ledger."""
    if after[: len(before)] != before:
        position, (was, now) = next((at, pair) for at, pair in enumerate(itertools.zip_longest(before, after), 1) if pair[0] != pair[1])
        yield LOST, f"entry {position} of '{name}' was {was} before this fault, and is {now}"
    counts = Counter(after)
    for value in set(after[len(before) :]):
        if value and counts[value] > 1:
            yield "write doubled", f"'{name}' has {value} {counts[value]} times"
    served = sorted((request for request in requests if request.served), key=lambda request: request.ended)
    ends = [request.ended for request in served]
    # The greatest length that was known before the first answer, and after each.
    known = list(itertools.accumulate((request.answer[0] for request in served), max, initial=len(before)))
    for request in served:
        length, last = request.answer
        if length and after[length - 1 : length] != [request.value or last]:
            yield LOST if request.value else "what a read showed vanished", f"{request}, but that entry is now {after[length - 1 : length]}"
        if length < (floor := known[bisect.bisect_left(ends, request.began)]) and not request.value:
            yield "stale read", f"{request}, but a client had seen {floor} entries before"
