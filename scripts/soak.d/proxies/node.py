"""A node for the soak of several proxies: a store that knows nothing of spawn-proxy's headers.

    node.py serve JOURNAL    PUT /keys/KEY stores a value, GET /keys shows all, GET /order?N lists the writes from the Nth on
    node.py copy FROM TO     replaces the data of one node with that of another

Every write has a value of its own. A repeated write is applied again, as PUT is, and gets its first answer.
"""

import contextlib
import http.client
import json
import random
import socketserver
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path

PORT = 8080


class Store:
    """The keys, and the order in which writes first arrived. A journal lets both survive a kill."""

    def __init__(self, journal: Path) -> None:
        self.journal = journal
        self.lock = threading.Lock()
        journal.touch()
        self._load(journal.read_text())

    def replace(self, lines: str) -> None:
        self.journal.write_text(lines)
        self._load(lines)

    def _load(self, lines: str) -> None:
        self.keys: dict[str, str] = {}
        self.order: list[tuple[str, str]] = []
        self.positions: dict[str, int] = {}
        for line in lines.splitlines():
            self._apply(*line.split())

    def put(self, key: str, value: str) -> int:
        with self.journal.open("a") as journal:
            journal.write(f"{key} {value}\n")
        self._apply(key, value)
        return self.positions[value]

    def _apply(self, key: str, value: str) -> None:
        self.keys[key] = value
        if value not in self.positions:
            self.order.append((key, value))
            self.positions[value] = len(self.order)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1
    store: Store

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        with self.store.lock:
            if path == "/keys":
                body = json.dumps(self.store.keys)
            elif path == "/order":
                body = json.dumps(self.store.order[int(query) :])
            elif path == "/journal":
                body = self.store.journal.read_text()
            else:
                body = json.dumps(self.store.keys.get(path.removeprefix("/keys/")))
        self.answer(body)

    def do_PUT(self) -> None:
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length).decode()
        if len(body) < length:
            self.close_connection = True
            return
        if self.path == "/journal":
            with self.store.lock:
                self.store.replace(body)
            self.answer("null")
            return
        with self.store.lock:
            position = self.store.put(self.path.removeprefix("/keys/"), body)
            attempt = [self.headers[f"Spawn-{name}"] for name in ("Sequence", "Attempt", "Term")]
            print(f"{time.time():.3f}", self.client_address[0], body, position, *attempt, flush=True)
        # Faults should often find a write that is applied and not yet answered.
        time.sleep(random.uniform(0, 0.01))
        self.answer(json.dumps({"id": position}))

    def answer(self, body: str) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, format: str, *args: object) -> None:
        """Only writes are logged."""


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


def copy(source: str, target: str) -> None:
    with contextlib.closing(http.client.HTTPConnection(source, timeout=10)) as connection:
        connection.request("GET", "/journal")
        journal = connection.getresponse().read()
    with contextlib.closing(http.client.HTTPConnection(target, timeout=10)) as connection:
        connection.request("PUT", "/journal", journal)
        connection.getresponse().read()


if __name__ == "__main__":
    if sys.argv[1] == "copy":
        copy(*sys.argv[2:])
    else:
        Handler.store = Store(Path(sys.argv[2]))
        Server(("", PORT), Handler).serve_forever()
