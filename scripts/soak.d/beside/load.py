"""Clients that write and read through every proxy, never repeat a write, and note what they were told."""

import contextlib
import http.client
import itertools
import json
import random
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from group import PUBLIC, Group
from testbed.machine import Machine
from testbed.network import AWAY
from testbed.soak import clock

CLIENTS = 6


@dataclass
class Request:
    proxy: Machine
    list_name: str
    # What a write adds; a read has none.
    text: str | None
    began: float
    ended: float = 0
    # 0 without a response.
    status: int = 0
    body: Any = None

    @property
    def has_succeeded(self) -> bool:
        return self.status == (201 if self.text else 200)

    def __str__(self) -> str:
        what = f"write {self.text}" if self.text else "read"
        return f"the {what} at {self.proxy.name} ({clock(self.began)}, {self.status} after {self.ended - self.began:.3f} s)"


class Load:
    def __init__(self, group: Group, seed: int) -> None:
        self.requests: list[Request] = []
        self._group, self._random = group, random.Random(seed)
        self._numbers = itertools.count(1)
        self._stop = threading.Event()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """`requests` begins empty, gets each request as it ends, and is complete after the block."""
        self.requests = []
        self._stop.clear()
        clients = [threading.Thread(target=self._client, args=(number,), daemon=True) for number in range(CLIENTS)]
        for client in clients:
            client.start()
        try:
            yield
        finally:
            self._stop.set()
            for client in clients:
                client.join()

    def unserved(self, since: float, proxies: list[Machine] | None = None) -> str | None:
        """Names a proxy that has served no write, or no read, which began after `since`."""
        requests = list(self.requests)
        served = {(r.proxy, bool(r.text)) for r in requests if r.began > since and r.has_succeeded}
        for proxy, is_write in itertools.product(proxies or self._group.proxies, (True, False)):
            if (proxy, is_write) not in served:
                last = next((r for r in reversed(requests) if r.proxy is proxy and bool(r.text) == is_write), None)
                return f"{proxy.name} serves no {'writes' if is_write else 'reads'}: {last} got {last and last.body}"
        return None

    def _client(self, number: int) -> None:
        proxy = self._group.proxies[number % len(self._group.proxies)]
        # Concurrent writes to different lists may overtake each other in causal order, and still get the same ids.
        list_name = f"list{number}" if self._group.layout.ordering == "causal" else "shared"

        with contextlib.closing(http.client.HTTPConnection(proxy.address, PUBLIC, timeout=15)) as connection:
            while not self._stop.wait(self._random.uniform(0.01, 0.3)):
                text = f"w{next(self._numbers)}" if self._random.random() < 0.7 else None
                self._send(connection, Request(proxy, list_name, text, time.monotonic()))

    def _send(self, connection: http.client.HTTPConnection, request: Request) -> None:
        try:
            connection.request("POST" if request.text else "GET", f"/lists/{request.list_name}", request.text and request.text.encode())
            response = connection.getresponse()
            request.body, request.status = response.read(), response.status
            if request.has_succeeded:
                request.body = json.loads(request.body)
        except AWAY:
            connection.close()
        request.ended = time.monotonic()
        self.requests.append(request)
