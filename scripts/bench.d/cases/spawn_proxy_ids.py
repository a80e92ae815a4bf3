"""What a large table of translated ids costs spawn-proxy."""

import base64
import json
import os
import re
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import machine
from servers import Bench, Server, ask
from tables import table

from cases.spawn_proxy_servers import Nodes, drained

IDS, BATCH = 1_000_000, 2_000
# Longer than two trims, which save the table.
WRITE_SECONDS = 15


def new_id(spelling: str) -> str:
    """It has the length of a UUID. Most ids in base64 have `+`, `/` or `=`, and so are found by a search in a sorted list."""
    return base64.b64encode(os.urandom(25)).decode() if spelling == "base64" else os.urandom(18).hex()


class IdGenerator(BaseHTTPRequestHandler):
    """Answers a POST with as many new items as its body says. The path names the spelling of their ids."""

    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_POST(self) -> None:
        count = int(self.rfile.read(int(self.headers.get("Content-Length", 0))) or 0)
        body = json.dumps([{"id": new_id(self.path[1:]), "name": f"item {n}"} for n in range(count)]).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST

    def log_message(self, format: str, *args: object) -> None:
        pass


class IdGenerators(Nodes):
    """Three of them, in this process."""

    def __init__(self, bench: Bench) -> None:
        self.bench, self.copies = bench, [ThreadingHTTPServer(("127.0.0.1", 0), IdGenerator) for _ in range(3)]
        self.ports = [copy.server_port for copy in self.copies]
        for copy in self.copies:
            threading.Thread(target=copy.serve_forever, daemon=True).start()


def write(proxy: Server, ids: int, spelling: str = "hex") -> float:
    """The milliseconds that one write takes."""
    began = time.monotonic()
    status, body = ask(proxy.port, "POST", f"/{spelling}", str(ids), timeout=60)
    if status != 200:
        raise SystemExit(f"bench: a write got {status}: {body[:300]!r}")
    return (time.monotonic() - began) * 1000


def restart(bench: Bench, proxy: Server) -> float:
    """Stops the proxy, and returns the seconds from its next start until a write has succeeded."""
    bench.stop(proxy)
    began = time.monotonic()
    again = bench.start(proxy.name, proxy.process.args, proxy.port)
    write(again, 1)

    seconds = time.monotonic() - began
    bench.stop(again)
    return seconds


def row(name: str, nodes: IdGenerators, flags: list[str], spelling: str = "hex") -> list[object]:
    """Fills the tables of one proxy, and then writes single ids."""
    config = nodes.bench.file("ids.toml", 'updates.retain = "4s"\n')
    proxy = nodes.spawn_proxy("spawn-proxy-ids", "--config", config, *flags)
    for _ in range(IDS // BATCH):
        write(proxy, BATCH, spelling)
    drained(proxy)
    learning = machine.cpu_seconds(proxy.pid) / IDS * 1e6
    # Also the time for a leader's second table, which the metric counts, to get the last ids.
    time.sleep(10)
    learnt = re.findall(rb'node_translations\{.*kind="id"\} (\d+)', ask(proxy.api, "GET", "/metrics")[1])
    # The longer pieces of an id in base64 are learnt too.
    if sum(map(int, learnt)) < 2 * IDS:
        raise SystemExit(f"bench: the tables have {learnt} ids, and two should have {IDS}")
    times, end = [], time.monotonic() + WRITE_SECONDS
    while time.monotonic() < end:
        times.append(write(proxy, 1, spelling))
    memory = machine.rss_mib(proxy.pid)
    start = restart(nodes.bench, proxy)
    median = sorted(times)[len(times) // 2]
    return [name, f"{learning:.0f}", f"{memory:.0f}", f"{start:.1f}", f"{median:.1f}", f"{max(times):.0f}"]


def ids(bench: Bench, _rounds: int, _seconds: int) -> str:
    """With the log in files, and at a leader on Redis."""
    nodes = IdGenerators(bench)
    redis = nodes.redis()
    body = [
        row("files", nodes, []),
        row("files, ids in base64", nodes, [], "base64"),
        row("Redis, leader", nodes, ["--log", f"redis://127.0.0.1:{redis.port}"]),
    ]
    bench.stop(redis)
    for copy in nodes.copies:
        copy.shutdown()
    return (
        f"### {IDS:,} translated ids\n\n"
        f"Three nodes make ids of 36 bytes in `primary` mode. Once the tables are full, one client writes for {WRITE_SECONDS} s"
        " while the log is trimmed. Then the proxy is restarted. Only two nodes have a table, since the primary's ids are the public ones. One run each."
        f"\n\n{table(['', 'CPU us/id', 'RSS MiB', 'start, s', 'p50 ms', 'longest write, ms'], body)}"
    )
