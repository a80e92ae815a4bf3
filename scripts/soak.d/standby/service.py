"""The service under the runners: five lists of numbers, called ledgers, each stored in another way.

    service.py FOLDER ADDRESS PORT

A request is a line: `add LEDGER NUMBER`, `last LEDGER` or `all LEDGER`. The answer is a line of JSON: for the first two the
ledger's length and last number, for the third all its numbers, and for an error a string. Every answer is read from the files.

`churn SEED` changes the folder `churn` at random, which gives a machine that is away more to miss than the ring holds.
`measure NUMBER` overwrites all files in the folder `gauges` in place and without a sync, as a store of metrics does. Each `add` overwrites one.
"""

import functools
import json
import mmap
import os
import random
import shutil
import signal
import socketserver
import sqlite3
import sys
import threading
from array import array
from pathlib import Path

SYNCED, UNSYNCED = ("wal", "journal"), ("appended", "renamed", "mapped")
LEDGERS = SYNCED + UNSYNCED
# More files than the runner keeps in `outvoted`.
GAUGES = 1100
# Bytes for each number. It divides a block, so a full disk tears no number.
WIDTH = array("q").itemsize


class Database:
    """SQLite, which syncs each commit."""

    def __init__(self, path: Path, mode: str) -> None:
        self.sql = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self.sql.executescript(f"""
            PRAGMA journal_mode = {mode}; PRAGMA synchronous = EXTRA; PRAGMA wal_autocheckpoint = 50;
            CREATE TABLE IF NOT EXISTS ledger (position INTEGER PRIMARY KEY, value)""")

    def add(self, value: int) -> None:
        self.sql.execute("INSERT INTO ledger (value) VALUES (?)", [value])

    def last(self) -> tuple[int, int]:
        return max(self.sql.execute("SELECT * FROM ledger ORDER BY position DESC LIMIT 1"), default=(0, 0))

    def all(self) -> list[int]:
        if (verdict := self.sql.execute("PRAGMA integrity_check").fetchall()) != [("ok",)]:
            raise sqlite3.DatabaseError(verdict)
        return [value for (value,) in self.sql.execute("SELECT value FROM ledger ORDER BY position")]


class Files:
    """Numbered files that are never synced. The last grows in place, or by a rename over it. What a power cut took reads as 0."""

    PER_FILE = 200

    def __init__(self, folder: Path, in_place: bool) -> None:
        self.folder, self.in_place = folder, in_place
        folder.mkdir(exist_ok=True)

    def _read(self, number: int) -> bytes:
        try:
            return (self.folder / str(number)).read_bytes()
        except FileNotFoundError:
            return b""

    def _newest(self) -> int:
        numbers = sorted(map(int, filter(str.isdigit, os.listdir(self.folder))), reverse=True)
        return next((number for number in numbers if self._read(number)), 0)

    def add(self, value: int) -> None:
        number, entry = self.last()[0] // self.PER_FILE, array("q", [value]).tobytes()
        if self.in_place:
            with (self.folder / str(number)).open("ab") as file:
                file.write(entry)
        else:
            new = self.folder / "new"
            new.write_bytes(self._read(number) + entry)
            # So that the copies have modes and owners to differ in.
            new.chmod(0o600 | value % 0o100)
            os.chown(new, 0, value % 5)
            new.replace(self.folder / str(number))

    def last(self) -> tuple[int, int]:
        values = array("q", self._read(number := self._newest()))
        return number * self.PER_FILE + len(values), values[-1] if values else 0

    def all(self) -> list[int]:
        *full, newest = map(self._read, range(self._newest() + 1))
        return array("q", b"".join(part.ljust(self.PER_FILE * WIDTH, b"\0") for part in full) + newest).tolist()


class MappedFiles(Files):
    """Like `Files`, but each has its full size from the start, and is written through a mapping that is kept."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, in_place=True)
        self.mappings: dict[int, mmap.mmap] = {}

    def _read(self, number: int) -> bytes:
        content = super()._read(number)
        entries = -(-len(content.rstrip(b"\0")) // WIDTH)
        return content[: entries * WIDTH]

    def _map(self, number: int) -> mmap.mmap:
        # Zeros that are written out, so that a full disk fails this call and not a later page.
        with (self.folder / str(number)).open("a+b", buffering=0) as file:
            file.write(bytes(self.PER_FILE * WIDTH - file.tell()))
            return mmap.mmap(file.fileno(), self.PER_FILE * WIDTH)

    def add(self, value: int) -> None:
        number, place = divmod(self.last()[0], self.PER_FILE)
        if number not in self.mappings:
            self.mappings = {number: self._map(number)}
        self.mappings[number][place * WIDTH : (place + 1) * WIDTH] = array("q", [value]).tobytes()


LOCKS = {name: threading.Lock() for name in LEDGERS}


@functools.cache
def ledger(name: str) -> Database | Files:
    """Opens it at its first use, so that a full disk fails a request and not the start."""
    if name in SYNCED:
        return Database(Path(sys.argv[1], f"{name}.db"), "WAL" if name == "wal" else "DELETE")
    if name == "mapped":
        return MappedFiles(Path(sys.argv[1], name))
    return Files(Path(sys.argv[1], name), in_place=name == "appended")


def churn(rng: random.Random) -> None:
    folder = Path(sys.argv[1], "churn")
    folder.mkdir(exist_ok=True)

    with open(os.open(folder / "table", os.O_RDWR | os.O_CREAT), "r+b") as table:
        for _ in range(36):
            os.pwrite(table.fileno(), rng.randbytes(256 << 10), rng.randrange(3 << 20))
        table.truncate(rng.randrange(2 << 20, 4 << 20))

    old, new = (folder / name for name in rng.sample("abcd", 2))
    old.mkdir(exist_ok=True)
    for number in rng.sample(range(40), 20):
        (old / "new").write_bytes(rng.randbytes(5000))
        (old / "new").replace(old / str(number))
    if rng.random() < 0.3 and not (old / "link").exists():
        os.link(old / str(number), old / "link")

    shutil.rmtree(new, ignore_errors=True)
    old.rename(new)


def set_gauge(number: int, value: int) -> None:
    with Path(sys.argv[1], "gauges", str(number)).open("r+b") as file:
        file.write(array("q", [value]).tobytes())


def answer(verb: str, name: str, value: str = "") -> object:
    try:
        if verb == "churn":
            churn(random.Random(name))
            return []
        if verb == "measure":
            for number in range(GAUGES):
                set_gauge(number, int(name))
            return []
        with LOCKS[name]:
            if verb == "add":
                set_gauge(int(value) % GAUGES, int(value))
                ledger(name).add(int(value))
            return ledger(name).all() if verb == "all" else ledger(name).last()
    except (OSError, ValueError, sqlite3.Error) as error:
        return repr(error)


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        try:
            while (line := self.rfile.readline()).endswith(b"\n"):
                self.wfile.write(json.dumps(answer(*line.decode().split())).encode() + b"\n")
        except ConnectionError:
            return


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    Server((sys.argv[2], int(sys.argv[3])), Handler).serve_forever()
