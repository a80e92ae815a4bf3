"""Writes the samples beside this file: `write_samples.py PROGRAM`, where PROGRAM is spawn-proxy 0.6.0."""

import http.client
import http.server
import json
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

# An address of loopback that nothing else uses, since the samples remember it.
HOST = "127.6.0.1"
PROXY_PORT = 9100
API_PORT = 9098
REDIS_PORT = 9099
FIRST_NODES = ["first", "behind", "differs", "refuses", "absent"]
LATER_NODES = ["cloned", "declared", "late"]
REFUSALS = {("differs", "disputed"): 409, ("refuses", "poison"): 500}


class Node(http.server.HTTPServer):
    """One copy of the service. `tests/it/release_0_6/node.rs` gives the same responses."""

    def __init__(self, name: str, port: int, generates_ids: bool) -> None:
        super().__init__((HOST, port), Handler)
        self.name = name
        self.port = port
        self.generates_ids = generates_ids
        self.data: dict[str, Any] = {"items": {}, "sessions": []}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def stop(self) -> None:
        self.shutdown()
        self.server_close()

    def copy_from(self, source: "Node") -> None:
        self.data = json.loads(json.dumps(source.data))

    def respond(self, method: str, path: str, body: str) -> tuple[int, dict[str, str], str]:
        items = self.data["items"]
        item = path.removeprefix("/items/")

        if refusal := REFUSALS.get((self.name, body)):
            # In broadcast mode, the client gets the first response.
            time.sleep(0.3)
            return refusal, {}, ""

        if (method, path) == ("POST", "/items"):
            item = "i" + secrets.token_hex(8) if self.generates_ids else str(len(items) + 1)
            items[item] = body
            return 201, {"Location": f"/items/{item}"}, json.dumps({"id": item})
        if (method, path) == ("POST", "/login"):
            session = "sid=" + secrets.token_hex(8)
            self.data["sessions"].append(session)
            return 200, {"Set-Cookie": session}, ""
        if method == "PUT" and item in items:
            items[item] = body
            return 200, {}, ""
        if method == "GET" and item in items:
            return 200, {}, json.dumps(items[item])
        return (200 if path == "/" else 404), {}, ""


class Handler(http.server.BaseHTTPRequestHandler):
    server: Node

    def serve(self) -> None:
        request = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        status, headers, body = self.server.respond(self.command, self.path, request)

        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    do_GET = do_POST = do_PUT = serve


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        with suppress(OSError, KeyError):
            if condition():
                return
        time.sleep(0.1)
    sys.exit(f"timed out waiting for {what}")


def request(port: int, line: str, body: str = "", headers: dict[str, str] | None = None) -> tuple[Any, bytes]:
    """Returns the headers and the body of a successful response."""
    connection = http.client.HTTPConnection(HOST, port, timeout=30)
    method, target = line.split()
    connection.request(method, target, body, headers or {})

    response = connection.getresponse()
    content = response.read()
    if response.status >= 300:
        raise OSError(f"{line} got {response.status}: {content!r}")
    return response.headers, content


class Proxy:
    def __init__(self, command: list[str], directory: Path, nodes: dict[str, Node]) -> None:
        self.nodes = nodes
        self.config = directory / "spawn-proxy.toml"
        self.write_config(FIRST_NODES, unnamed="")

        listen = ["--host", HOST, "--port", str(PROXY_PORT), "--api-host", HOST, "--api-port", str(API_PORT)]
        self.process = subprocess.Popen([*command, *listen, "--config", self.config], cwd=directory)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(30)

    def write_config(self, names: list[str], unnamed: str) -> None:
        entries = [f"{HOST}:{self.nodes[name].port}" + ("" if name == unnamed else f",name={name}") for name in names]
        self.config.write_text(f'nodes = {json.dumps(entries)}\nupdates.max-attempts = 2\nhealth-check.seconds = "1s"\n')

    def reload(self, names: list[str], unnamed: str = "") -> None:
        self.write_config(names, unnamed)
        self.process.send_signal(signal.SIGHUP)

        expected = {None if name == unnamed else name for name in names}
        wait_for("the reload", lambda: {node.get("name") for node in self.results("/nodes")} == expected)

    def results(self, target: str) -> Any:
        return json.loads(request(API_PORT, f"GET {target}")[1])["data"]["results"]

    def queue(self, name: str) -> Any:
        return {queue["node"]: queue for queue in self.results("/queues")}[f"{HOST}:{self.nodes[name].port}"]

    def act(self, name: str, action: str) -> None:
        request(API_PORT, f"POST /nodes/{HOST}/{self.nodes[name].port}/{action}")

    def catch_up(self, but: str = "") -> None:
        behind = f"{HOST}:{self.nodes[but].port}" if but else ""
        wait_for("empty queues", lambda: all(q["pending"] == 0 or q["node"] == behind for q in self.results("/queues")))

    def wait_until_out_of_sync(self, name: str) -> None:
        wait_for(f"{name} to be out of sync", lambda: self.queue(name)["state"] == "out-of-sync")


def create(body: str, headers: dict[str, str] | None = None) -> str:
    return str(request(PROXY_PORT, "POST /items", body, headers)[0]["Location"])


def add_later_nodes(proxy: Proxy) -> None:
    nodes = proxy.nodes
    names = [name for name in FIRST_NODES if name != "absent"] + LATER_NODES

    # The primary has no translation table, so a copy of it needs none.
    nodes["declared"].copy_from(nodes["first"])
    nodes["late"].copy_from(nodes["first"])

    # With a name, a new node is out of sync from the start.
    proxy.reload(names, unnamed="late")
    proxy.reload(names)
    proxy.act("declared", "in-sync")

    proxy.act("cloned", f"clone?from={HOST}:{nodes['behind'].port}")
    wait_for("the clone", lambda: any(n.get("clone", {}).get("state") == "copying" for n in proxy.results("/nodes")))
    nodes["cloned"].copy_from(nodes["behind"])
    proxy.act("cloned", "clone/done")
    wait_for("the end of the clone", lambda: not any("clone" in node for node in proxy.results("/nodes")))


def live_through_history(proxy: Proxy, generates_ids: bool) -> dict[str, str]:
    """Returns what the clients were told."""
    nodes = proxy.nodes
    wait_for("the nodes", lambda: [q.get("sync") for q in proxy.results("/queues")] == [None] * len(FIRST_NODES))

    told = {"old_item": create("old"), "keyed_item": create("keyed", {"Idempotency-Key": "order-1"})}
    if generates_ids:
        told["cookie"] = request(PROXY_PORT, "POST /login")[0]["Set-Cookie"]
    proxy.catch_up()

    for name, body in REFUSALS:
        request(PROXY_PORT, f"PUT {told['old_item']}", body)
        proxy.wait_until_out_of_sync(name)
    proxy.catch_up()

    add_later_nodes(proxy)
    wait_for("the audit of the clone", lambda: not any("sync" in proxy.queue(name) for name in ["behind", "cloned"]))

    nodes["behind"].stop()
    wait_for("the health check", lambda: proxy.queue("behind")["state"] == "waiting")
    told["new_item"] = create("new", {"Idempotency-Key": "order-2"})
    for body in ["second", "third"]:
        request(PROXY_PORT, f"PUT {told['new_item']}", body)
    proxy.catch_up(but="behind")

    # Probes are stored within a second.
    time.sleep(2)
    for queue in proxy.results("/queues"):
        print(queue["node"], queue["state"], queue["pending"], queue.get("sync", {}).get("message", ""))
    return told


def redis_cli(*words: str) -> str:
    command = ["redis-cli", "-h", HOST, "-p", str(REDIS_PORT), *words]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def start_redis(directory: Path, cleanup: ExitStack) -> None:
    durable = ["--appendonly", "yes", "--appendfsync", "always", "--aof-use-rdb-preamble", "no", "--save", ""]
    command = ["redis-server", "--bind", HOST, "--port", str(REDIS_PORT), *durable]
    server = cleanup.enter_context(subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL))
    cleanup.callback(server.terminate)
    wait_for("Redis", lambda: "PONG" in redis_cli("PING"))


def save_redis(directory: Path, sample: Path) -> None:
    redis_cli("BGREWRITEAOF")
    wait_for("the rewrite", lambda: "aof_rewrite_in_progress:0" in redis_cli("INFO", "persistence"))
    [commands] = directory.glob("appendonlydir/*.base.aof")
    shutil.copy(commands, sample / "appendonly.aof")


def write_sample(program: str, mode: str, store: str) -> None:
    sample = Path(__file__).parent / f"{mode}-{store}"
    shutil.rmtree(sample, ignore_errors=True)
    sample.mkdir()

    generates_ids = mode == "primary"
    command = [program, "--mode", "primary"] if generates_ids else [program]

    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        names = enumerate(FIRST_NODES + LATER_NODES, PROXY_PORT + 1)
        nodes = {name: Node(name, port, generates_ids) for port, name in names}
        for node in nodes.values():
            cleanup.callback(node.stop)

        if store == "redis":
            start_redis(directory, cleanup)
            command += ["--log", f"redis://{HOST}:{REDIS_PORT}/0?stream=sample"]

        proxy = Proxy(command, directory, nodes)
        cleanup.callback(proxy.stop)
        told = live_through_history(proxy, generates_ids)
        proxy.stop()

        # A segment of the log is 4 MiB, nearly all zeros.
        shutil.make_archive(str(sample / "data"), "gztar", directory / "spawn-data")
        if store == "redis":
            save_redis(directory, sample)

    outside = {"told": told, "nodes": {name: node.data for name, node in nodes.items()}}
    (sample / "outside.json").write_text(json.dumps(outside, indent=1) + "\n")


def main() -> None:
    program = str(Path(sys.argv[1]).resolve())
    for mode in ["broadcast", "primary"]:
        for store in ["files", "redis"]:
            write_sample(program, mode, store)


if __name__ == "__main__":
    main()
