"""An ordinary application: notes in SQLite, with counted ids and a login.

    python3 app.py            serves on 127.0.0.1:8080
    python3 app.py migrate    adds a column to the notes
"""

import hashlib
import json
import secrets
import sqlite3
import sys
from contextlib import closing
from http.cookies import SimpleCookie
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

DATABASE = "/data/notes.db"
SCHEMA = """
    CREATE TABLE IF NOT EXISTS users (name TEXT PRIMARY KEY, salt BLOB, password BLOB);
    CREATE TABLE IF NOT EXISTS sessions (token TEXT PRIMARY KEY, user TEXT);
    CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY AUTOINCREMENT, user TEXT, text TEXT);
"""


class Notes(BaseHTTPRequestHandler):
    database: sqlite3.Connection
    session_cookie: str | None = None

    def do_GET(self) -> None:
        self.serve()

    def do_POST(self) -> None:
        self.serve()

    def serve(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        form = dict(parse_qsl(body.decode(errors="replace")))

        self.database = connect()
        with closing(self.database), self.database:
            status, result = self.route(form)

        response = json.dumps(result).encode() + b"\n"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(response)))
        if self.session_cookie:
            self.send_header("Set-Cookie", self.session_cookie)
        self.end_headers()
        self.wfile.write(response)

    def route(self, form: dict[str, str]) -> tuple[int, object]:
        match self.command, self.path, self.user():
            case "GET", "/", _:
                return 200, "notes"
            case "POST", "/login", _:
                return self.log_in(form.get("name", ""), form.get("password", ""))
            case "POST", "/tidy", _:
                return 200, {"removed": self.database.execute("DELETE FROM notes WHERE text = ''").rowcount}
            case _, "/notes", None:
                return 401, "log in first"
            case "GET", "/notes", user:
                return 200, [dict(note) for note in self.database.execute("SELECT * FROM notes WHERE user = ?", [user])]
            case "POST", "/notes", user:
                added = self.database.execute("INSERT INTO notes (user, text) VALUES (?, ?)", [user, form.get("text", "")])
                return 201, {"id": added.lastrowid}
        return 404, "not found"

    def user(self) -> str | None:
        cookie = SimpleCookie(self.headers.get("Cookie", "")).get("session")
        token = cookie.value if cookie else ""

        session = self.database.execute("SELECT user FROM sessions WHERE token = ?", [token]).fetchone()
        return session["user"] if session else None

    def log_in(self, name: str, password: str) -> tuple[int, object]:
        """The first login under a name creates its account."""
        salt = secrets.token_bytes(16)
        self.database.execute("INSERT OR IGNORE INTO users VALUES (?, ?, ?)", [name, salt, digest(password, salt)])

        account = self.database.execute("SELECT * FROM users WHERE name = ?", [name]).fetchone()
        if not secrets.compare_digest(account["password"], digest(password, account["salt"])):
            return 401, "wrong password"

        token = secrets.token_hex(16)
        self.database.execute("INSERT INTO sessions VALUES (?, ?)", [token, name])
        self.session_cookie = f"session={token}; HttpOnly; SameSite=Lax"
        return 200, "welcome"


def connect() -> sqlite3.Connection:
    database = sqlite3.connect(DATABASE)
    database.row_factory = sqlite3.Row
    return database


def digest(password: str, salt: bytes) -> bytes:
    return hashlib.scrypt(password.encode(), salt=salt, n=2**14, r=8, p=1)


def run_script(script: str) -> None:
    with closing(connect()) as database:
        database.executescript(script)


if sys.argv[1:] == ["migrate"]:
    run_script("ALTER TABLE notes ADD COLUMN archived DEFAULT 0; UPDATE notes SET archived = 1")
else:
    run_script(SCHEMA)
    ThreadingHTTPServer(("127.0.0.1", 8080), Notes).serve_forever()
