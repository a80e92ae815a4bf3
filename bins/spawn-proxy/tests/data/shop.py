"""A service that knows nothing of clusters: shop.py PORT DIR.

A POST adds a line to DIR/items, and responds with its number and a random token. A GET of /items returns all lines, and one
of /tokens/TOKEN that token's line. Beside DIR, DIR.requests lists what the service has got. While DIR.hold exists, a POST
is stored and gets no response, and while DIR.fail exists, it gets 500. The connection of the item `poison` is dropped.
"""

import http.server
import json
import secrets
import sys
import time
from pathlib import Path

PORT = int(sys.argv[1])
DIRECTORY = Path(sys.argv[2])
ITEMS = DIRECTORY / "items"


def rows() -> list[list[str]]:
    return [line.split() for line in ITEMS.read_text().splitlines()] if ITEMS.exists() else []


class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass

    def note(self) -> None:
        with DIRECTORY.with_suffix(".requests").open("a") as requests:
            requests.write(f"{self.command} {self.path}\n")

    def respond(self, status: int, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.note()
        if self.path.startswith("/tokens/"):
            found = [text for text, token in rows() if self.path == f"/tokens/{token}"]
            self.respond(200 if found else 404, found)
        else:
            self.respond(200, [text for text, _ in rows()])

    def do_POST(self) -> None:
        text = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if DIRECTORY.with_suffix(".fail").exists():
            self.respond(500, None)
            return

        token = secrets.token_hex(16)
        with ITEMS.open("a") as items:
            items.write(f"{text} {token}\n")
        self.note()

        while DIRECTORY.with_suffix(".hold").exists():
            time.sleep(0.02)
        if text != "poison":
            self.respond(201, {"id": len(rows()), "token": token})


http.server.ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
