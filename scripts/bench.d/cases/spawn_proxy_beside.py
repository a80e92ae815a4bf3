"""What the wrappers of `spawn-proxy beside` cost, and how fast they refill a node."""

import json
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

from contest import Contender, interleaved
from servers import Bench, Server, ask, free_ports, wait_until
from tables import table

from cases.spawn_proxy_servers import POST, Nodes, drained

SERVICE = [sys.executable, "-S", str(Path(__file__).parent.parent / "slow_service.py")]
CONNECTIONS = 4
MIB = 1 << 20


class Copies(Nodes):
    """Copies of a service of 1 ms. With `wrapper_flags`, each runs under a wrapper."""

    def __init__(self, bench: Bench, folders: list[Path], wrapper_flags: list[str] | None) -> None:
        self.bench = bench
        self.folders = folders
        self.wrapper_flags = wrapper_flags
        self.secret = bench.file("beside.secret", secrets.token_hex(32))
        os.chmod(self.secret, 0o600)

        self.ports: list[int] = []
        self.servers: list[Server] = []
        spare_ports = free_ports(8 + 2 * len(folders))[8:]
        for index in range(len(folders)):
            self.ports.append(spare_ports[2 * index])
            self.servers.append(self.start(index, spare_ports[2 * index + 1]))

        flags = [] if wrapper_flags is None else ["--nodes-secret-file", self.secret]
        self.proxy = self.spawn_proxy("spawn-proxy-beside", *flags, path=None)
        self.wait_until_all_serve()

    def start(self, index: int, service_port: int) -> Server:
        port = self.ports[index]
        folder = str(self.folders[index])
        if self.wrapper_flags is None:
            return self.bench.start(f"service {port}", [*SERVICE, str(port), folder], port)

        addresses = ["--listen", f"127.0.0.1:{port}", "--service", f"127.0.0.1:{service_port}"]
        wrapper = ["spawn-proxy", "beside", *addresses, "--data", folder, "--secret-file", self.secret]
        command = [*wrapper, *self.wrapper_flags, "--", *SERVICE, str(service_port), folder]
        return self.bench.start(f"wrapper {port}", command, port)

    def wait_until_all_serve(self) -> None:
        def all_serve() -> bool:
            parts = json.loads(ask(self.proxy.api, "GET", "/status")[1])["data"]["parts"]
            return all(part["ok"] for part in parts if part["kind"] == "node")

        wait_until("all nodes to serve", all_serve, 600)

    def stop(self) -> None:
        for server in (self.proxy, *self.servers):
            self.bench.stop(server)
        for folder in self.folders:
            shutil.rmtree(folder)


def new_folders(bench: Bench, count: int) -> list[Path]:
    return [Path(tempfile.mkdtemp(prefix="copy-", dir=bench.folder)) for _ in range(count)]


def own_memory(server: Server, field: str) -> float:
    """A line of the process's status in MiB, without its descendants."""
    lines = Path(f"/proc/{server.pid}/status").read_text(encoding="utf-8").splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024


def requests(bench: Bench, rounds: int, seconds: int) -> str:
    """Reads and writes through wrappers, against bare nodes."""
    groups = {
        "bare": Copies(bench, new_folders(bench, 3), None),
        "wrapped": Copies(bench, new_folders(bench, 3), []),
        "wrapped, `--service-syncs`": Copies(bench, new_folders(bench, 3), ["--service-syncs"]),
    }

    def rates(load: dict[str, object]) -> list[float]:
        def contender(group: Copies) -> Contender:
            return Contender(group.proxy, load, after=lambda: drained(group.proxy))

        rows = interleaved(bench, {name: contender(group) for name, group in groups.items()}, rounds, seconds)
        return [row["rate"] for row in rows]

    reads = rates({"connections": CONNECTIONS})
    writes = rates({"connections": CONNECTIONS, "script": POST})
    memory = own_memory(groups["wrapped"].servers[0], "VmHWM")
    for group in groups.values():
        group.stop()

    body = [
        [name, f"{read:,.0f}", f"{read / reads[0]:.2f}", f"{write:,.0f}", f"{write / writes[0]:.2f}"]
        for name, read, write in zip(groups, reads, writes, strict=True)
    ]
    return (
        f"### Wrapped nodes, {CONNECTIONS} connections\n\nThree copies of a service that takes 1 ms. They and the log"
        " share one file system, which each wrapper syncs for each write. The bare copies sync nothing."
        f"\n\n{table(['', 'reads/s', 'ratio', 'writes/s', 'ratio'], body)}\n\nA wrapper had up to {memory:.0f} MiB."
    )


def one_database(folder: Path) -> None:
    with (folder / "database").open("wb") as database:
        database.writelines(os.urandom(MIB) for _ in range(1024))


def small_files(folder: Path) -> None:
    for number in range(50_000):
        file = folder / str(number % 256) / str(number)
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(os.urandom(4096))


def seconds_of_rsync(source: Path, target: Path) -> float:
    """Like a refill, it ends when the copy is on the disk."""
    began = time.monotonic()
    subprocess.run(["rsync", "-a", "--exclude=.spawn", f"{source}/", target], check=True)
    subprocess.run(["sync", "-f", target], check=True)
    return time.monotonic() - began


def refill_row(bench: Bench, name: str, fill: Callable[[Path], None]) -> list[object]:
    source, target, by_rsync = new_folders(bench, 3)
    fill(source)
    group = Copies(bench, [source, target], [])

    group.bench.stop(group.servers.pop())
    shutil.rmtree(target)
    os.sync()
    rsync = seconds_of_rsync(source, by_rsync)
    shutil.rmtree(by_rsync)
    os.sync()

    waits: list[float] = []
    has_ended = threading.Event()

    def write() -> None:
        while not has_ended.wait(0.01):
            began = time.monotonic()
            status, _ = ask(group.proxy.port, "POST", "/", "x", timeout=60)
            waits.append(time.monotonic() - began if status == 200 else float("inf"))

    client = threading.Thread(target=write)
    client.start()
    group.servers.append(group.start(1, free_ports(1)[0]))
    began = time.monotonic()
    wait_until("the refill", (target / ".spawn" / "record").exists, 600)
    refill = time.monotonic() - began

    group.wait_until_all_serve()
    has_ended.set()
    client.join()
    memory = max(own_memory(server, "VmHWM") for server in group.servers)
    group.stop()

    return [name, f"{refill:.1f}", f"{rsync:.1f}", f"{rsync / refill:.2f}", f"{max(waits):.2f}", f"{memory:.0f}"]


def refills(bench: Bench, _rounds: int, _seconds: int) -> str:
    """A refill from the only good node, against rsync."""
    body = [refill_row(bench, "one file of 1 GiB", one_database), refill_row(bench, "50,000 of 4 KiB", small_files)]
    head = ["", "refill s", "rsync s", "ratio", "longest write s", "wrapper MiB"]
    return (
        "### A refill from the only good node\n\nOne client keeps writing, to the large file too. rsync copies locally,"
        f" without TLS and without that client, and is followed by a sync. One run each.\n\n{table(head, body)}"
    )
