"""Notes in /var/lib/desk, each under an id that this copy makes up."""

import json
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DATA = Path("/var/lib/desk")


class Desk(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        name = str(uuid.uuid4())
        (DATA / f"{name}.note").write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        self.answer(201, json.dumps({"id": name}))

    def do_GET(self):
        note = DATA / f"{Path(self.path).name}.note"
        if self.path == "/":
            self.answer(200, str(len(list(DATA.glob("*.note")))))
        elif note.exists():
            self.answer(200, note.read_text())
        else:
            self.answer(404, "")

    def answer(self, status, text):
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", 8080), Desk).serve_forever()
