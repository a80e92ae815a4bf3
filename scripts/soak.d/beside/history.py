"""Compares what clients were told with what the copies hold."""

import itertools
from collections import Counter
from collections.abc import Iterator

from load import Request

Violation = tuple[str, str]


class History:
    """All writes of one group. Each has a text of its own, and is judged again after every later fault."""

    def __init__(self) -> None:
        self._acknowledged: list[Request] = []
        self._refused: list[Request] = []

    def violations(self, requests: list[Request], rows: list[tuple[str, int, str]]) -> Iterator[Violation]:
        self._acknowledged += [request for request in requests if request.text and request.has_succeeded]
        self._refused += [request for request in requests if request.text and request.status == 503]

        for text, count in Counter(text for _, _, text in rows).items():
            if count > 1:
                yield "write doubled", f"the copies have {text} {count} times"

        ids: dict[str | None, int] = {text: number for _, number, text in rows}
        for write in self._acknowledged:
            if write.text not in ids:
                yield "acknowledged write lost", f"the copies lack {write}"
            elif ids[write.text] != write.body["id"]:
                yield "id changed", f"{write} got {write.body}, but the copies have it as {ids[write.text]}"
        for write in self._refused:
            if write.text in ids:
                yield "refused write applied", f"{write} got {write.body}"

        for read in requests:
            if read.text is None and read.has_succeeded:
                yield from self._violations_of_read(read)

    def _violations_of_read(self, read: Request) -> Iterator[Violation]:
        shown = {number: text for _, number, text in read.body}
        oldest = min(shown, default=0)
        for write in self._acknowledged:
            is_due = write.ended < read.began and write.list_name == read.list_name and write.body["id"] >= oldest
            if is_due and shown.get(write.body["id"]) != write.text:
                yield "stale read", f"{read} does not show {write} as {write.body['id']}"
                return


def longest_pause(requests: list[Request], since: float) -> float:
    """The longest time in which no write was acknowledged."""
    ends = sorted(request.ended for request in requests if request.text and request.has_succeeded and request.ended > since)
    return max((later - earlier for earlier, later in itertools.pairwise([since, *ends])), default=0)
