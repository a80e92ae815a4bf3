"""Clients that write and read at every machine, and note what they were told."""

import contextlib
import itertools
import json
import random
import select
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from service import LEDGERS
from testbed.machine import Machine
from testbed.soak import clock

TIMEOUT = 15


@dataclass
class Request:
    machine: Machine
    ledger: str
    # What a write adds; a read has none.
    value: int | None
    began: float
    ended: float
    # The ledger's length and last number, or the text of an error.
    answer: Any

    @property
    def served(self) -> bool:
        return isinstance(self.answer, list)

    def __str__(self) -> str:
        what = f"write of {self.value} to" if self.value else "read of"
        return f"the {what} '{self.ledger}' at {self.machine.name} ({clock(self.began)} to {clock(self.ended)}: {self.answer})"


class Connection:
    """Connects when needed. It never repeats a request, and gives one up once `stop` is set."""

    def __init__(self, machine: Machine, port: int, stop: threading.Event | None = None) -> None:
        self._address, self._stop = (machine.address, port), stop or threading.Event()
        self._socket: socket.socket | None = None

    def ask(self, line: str) -> Any:
        """The service's answer, or the text of an error."""
        answer, deadline = b"", time.monotonic() + TIMEOUT
        try:
            self._socket = self._socket or socket.create_connection(self._address, timeout=2)
            self._socket.sendall(line.encode() + b"\n")
            while not answer.endswith(b"\n"):
                if select.select([self._socket], [], [], 0.2)[0]:
                    if not (more := self._socket.recv(1 << 16)):
                        raise ConnectionError("closed without an answer")
                    answer += more
                elif self._stop.is_set() or time.monotonic() > deadline:
                    raise TimeoutError("no answer")
            return json.loads(answer)
        except OSError as error:
            self.close()
            return repr(error)

    def close(self) -> None:
        if self._socket:
            self._socket.close()
        self._socket = None


class Load:
    """For each machine a reader and a writer that keep their connections, and a writer that connects anew each time."""

    def __init__(self, machines: list[Machine], port: int, seed: int) -> None:
        self._machines, self._port, self._random = machines, port, random.Random(seed)
        self._values = itertools.count(1)

    @contextlib.contextmanager
    def running(self) -> Iterator[list[Request]]:
        """Gives the list to which requests are added as they end. It is complete after the block."""
        requests: list[Request] = []
        stop = threading.Event()

        def client(machine: Machine, is_writer: bool, keeps: bool) -> None:
            ledgers = itertools.cycle(LEDGERS if keeps else reversed(LEDGERS))
            with contextlib.closing(Connection(machine, self._port, stop)) as connection:
                while not stop.wait(self._random.uniform(0.02, 0.15)):
                    ledger, value, began = next(ledgers), next(self._values) if is_writer else None, time.monotonic()
                    answer = connection.ask(f"add {ledger} {value}" if is_writer else f"last {ledger}")
                    requests.append(Request(machine, ledger, value, began, time.monotonic(), answer))
                    if not keeps:
                        connection.close()

        habits = [(False, True), (True, True), (True, False)]
        with ThreadPoolExecutor(len(self._machines) * len(habits)) as pool:
            clients = [pool.submit(client, machine, *habit) for machine in self._machines for habit in habits]
            try:
                yield requests
            finally:
                stop.set()
        for ended in clients:
            ended.result()


def writes(requests: list[Request]) -> list[Request]:
    return [request for request in requests if request.value]


def reads(requests: list[Request]) -> list[Request]:
    return [request for request in requests if not request.value]


def unserved(requests: list[Request], machines: list[Machine], since: float, ledgers: Sequence[str] = LEDGERS) -> str | None:
    """Names a ledger for which none of these machines has served a request that began after `since`."""
    for ledger in ledgers:
        tried = [r for r in requests if r.ledger == ledger and r.machine in machines and r.began > since]
        if not any(request.served for request in tried):
            last = f"; the last was {tried[-1]}" if tried else ""
            return f"'{ledger}' is not served at {' or '.join(machine.name for machine in machines)}{last}"
    return None


def longest_pause(requests: list[Request], machines: list[Machine], since: float) -> float:
    """The longest time up to now in which none of these machines served one of these requests."""
    ends = sorted(r.ended for r in requests if r.served and r.machine in machines and r.ended > since)
    return max(later - earlier for earlier, later in itertools.pairwise([since, *ends, time.monotonic()]))


def rate(requests: list[Request], until: float, seconds: float) -> float:
    """How many were served in a second, during so many seconds before `until`."""
    return sum(request.served and until - seconds < request.ended <= until for request in requests) / seconds
