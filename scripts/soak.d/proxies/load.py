"""Clients that write and read through every proxy, and note what they were told."""

import contextlib
import http.client
import itertools
import json
import random
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from cluster import PROXY
from testbed.network import AWAY, Host
from testbed.soak import clock

KEYS = 16


@dataclass
class Request:
    proxy: Host
    # What a write stores; a read has none.
    value: str | None
    began: float
    ended: float = 0
    # 0 without an answer.
    status: int = 0
    body: Any = None
    node: str | None = None

    def __str__(self) -> str:
        what = f"write {self.value}" if self.value else "read"
        answer = f"{self.status} from {self.node or 'the proxy'} after {self.ended - self.began:.3f} s"
        return f"the {what} at {self.proxy.name} ({clock(self.began)}, {answer})"


class Load:
    """Two writers and two readers for each proxy. They run only inside `running`."""

    def __init__(self, proxies: list[Host], seed: int) -> None:
        self._requests: list[Request] = []
        self._values = itertools.count(1)
        self._stop = threading.Event()
        self._written = threading.Condition()
        self._proxies, self._random = proxies, random.Random(seed)

    @contextlib.contextmanager
    def running(self) -> Iterator[list[Request]]:
        """Gives the list to which requests are added as they end. It is complete after the block."""
        self._requests = []
        self._stop.clear()
        clients = [
            threading.Thread(target=self._client, args=(proxy, step), daemon=True)
            for proxy in self._proxies
            for step in (self._write, self._write, self._read, self._read)
        ]
        for client in clients:
            client.start()
        try:
            yield self._requests
        finally:
            self._stop.set()
            for client in clients:
                client.join()

    def _client(self, proxy: Host, step: Callable[[Host, http.client.HTTPConnection], None]) -> None:
        with contextlib.closing(http.client.HTTPConnection(proxy.address, PROXY, timeout=15)) as connection:
            while not self._stop.wait(self._random.uniform(0.02, 0.15)):
                step(proxy, connection)

    def _write(self, proxy: Host, connection: http.client.HTTPConnection) -> None:
        self._send(proxy, connection, f"/keys/k{self._random.randrange(KEYS)}", f"w{next(self._values)}")
        with self._written:
            self._written.notify_all()

    def _read(self, proxy: Host, connection: http.client.HTTPConnection) -> None:
        # A read is most likely to be stale just after a write was answered.
        with self._written:
            self._written.wait(0.05)
        self._send(proxy, connection, "/keys", None)

    def _send(self, proxy: Host, connection: http.client.HTTPConnection, path: str, value: str | None) -> None:
        request = Request(proxy, value, time.monotonic())
        try:
            connection.request("PUT" if value else "GET", path, value and value.encode())
            answer = connection.getresponse()
            body = answer.read()
            request.status, request.node = answer.status, answer.getheader("Spawn-Node")
            request.body = json.loads(body) if answer.status == 200 else body
        except AWAY:
            connection.close()
        except ValueError:
            request.body = body
        request.ended = time.monotonic()
        self._requests.append(request)
