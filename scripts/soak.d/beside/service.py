"""An ordinary service: lists of items with counted ids, in SQLite. It applies a repeated write again, and does not sync a commit.

    service.py DIR PORT

POST /lists/NAME adds the body as an item, GET /lists/NAME shows the newest items, and GET /all shows those of all lists.
"""

import contextlib
import json
import socketserver
import sqlite3
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler

# Before and after a commit, so that a fault can fall on either side of it.
WORK_SECONDS = 0.003
# The ballast and the short log make nearly every write need more of the disk.
SCHEMA = """
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA wal_autocheckpoint = 100;
    CREATE TABLE IF NOT EXISTS items (list, id, text, ballast, PRIMARY KEY (list, id));
"""
ADD = "INSERT INTO items SELECT :list, coalesce(max(id), 0) + 1, :text, zeroblob(500) FROM items WHERE list = :list RETURNING id"
NEWEST = "SELECT list, id, text FROM items WHERE list = :list ORDER BY id DESC LIMIT 30"
ALL = "SELECT list, id, text FROM items ORDER BY list, id"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1
    database: sqlite3.Connection
    lock = threading.Lock()

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        self.respond(200, self.query(ALL if self.path == "/all" else NEWEST))

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        text = self.rfile.read(length).decode()
        if len(text) < length:
            self.close_connection = True
            return

        time.sleep(WORK_SECONDS)
        try:
            [(number,)] = self.query(ADD, text)
        except sqlite3.OperationalError as error:
            print(f"cannot add {text}: {error}", file=sys.stderr)
            self.respond(500, {"error": str(error)})
            return
        time.sleep(WORK_SECONDS)
        self.respond(201, {"id": number})

    def query(self, statement: str, text: str = "") -> list[tuple[object, ...]]:
        with self.lock:
            return self.database.execute(statement, {"list": self.path.removeprefix("/lists/"), "text": text}).fetchall()

    def respond(self, status: int, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


if __name__ == "__main__":
    Handler.database = sqlite3.connect(f"{sys.argv[1]}/items.db", check_same_thread=False, isolation_level=None)
    Handler.database.executescript(SCHEMA)
    Server(("", int(sys.argv[2])), Handler).serve_forever()
