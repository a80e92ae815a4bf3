"""Compares what clients were told with the order in which the nodes applied the writes."""

import bisect
import itertools
import json
from collections.abc import Iterator
from typing import Any

from load import Request
from testbed.network import Host


def fingerprint(keys: Any) -> int:
    return hash(json.dumps(keys, sort_keys=True, default=repr))


def newer(one: tuple[Request, int], other: tuple[Request, int]) -> tuple[Request, int]:
    return other if other[1] > one[1] else one


class History:
    """The one order of writes. Every write has its own value, so a node's keys show how many of them it has."""

    def __init__(self, allows_202: bool) -> None:
        self.own_statuses = (202, 503, 504) if allows_202 else (503, 504)
        self.keys: dict[str, str] = {}
        self.positions: dict[str, int] = {}
        self.states = {fingerprint(self.keys): 0}
        # Writes whose clients were told that no node gets them. They must not turn up after a later fault either.
        self.refused: dict[str, Request] = {}
        self.checked = 0

    def extend(self, writes: list[list[str]]) -> None:
        self.checked = len(self.positions)
        for key, value in writes:
            self.keys[key] = value
            self.positions[value] = self.states[fingerprint(self.keys)] = len(self.positions) + 1

    def violations(self, requests: list[Request]) -> Iterator[tuple[str, str]]:
        """Kind and description of each broken promise, for the requests that led to the last `extend`."""
        seen: list[tuple[Request, int]] = []
        for request in requests:
            if request.status and request.node is None and request.status not in self.own_statuses:
                yield "unexpected response of the proxy", f"{request} got {request.body}"

            if request.value is None:
                position = self.states.get(fingerprint(request.body))
                if request.status == 200 and position is None:
                    yield "served by a node that differs", f"{request} shows what no prefix of the writes gives: {request.body}"
                elif position is not None and request.status == 200:
                    seen.append((request, position))
            elif request.status == 503:
                self.refused[request.value] = request
            elif request.status in (200, 202) and request.value not in self.positions:
                yield "acknowledged write lost", f"no node in sync has {request}"
            elif request.status == 200:
                position = self.positions[request.value]
                seen.append((request, position))
                if request.body != {"id": position}:
                    yield "served by a node that differs", f"{request} is number {position}, but got {request.body}"
        for value in self.refused.keys() & self.positions.keys():
            yield "refused write applied", str(self.refused.pop(value))
        yield from self._stale_reads(seen)

    def _stale_reads(self, seen: list[tuple[Request, int]]) -> Iterator[tuple[str, str]]:
        seen.sort(key=lambda pair: pair[0].ended)
        ends = [request.ended for request, _ in seen]
        newest = list(itertools.accumulate(seen, newer))
        for request, position in seen:
            earlier = bisect.bisect_left(ends, request.began)
            witness, floor = newest[earlier - 1] if earlier else ("the time before this fault", self.checked)
            if request.value is None and position < floor:
                yield "stale read", f"{request} shows {position} writes, but {witness} had shown {floor}"


def longest_pause(requests: list[Request], proxy: Host, since: float) -> float:
    """The longest time in which no write at this proxy got a node's answer."""
    ends = sorted(r.ended for r in requests if r.proxy is proxy and r.value and r.status == 200 and r.ended > since)
    return max(later - earlier for earlier, later in itertools.pairwise([since, *ends]))
