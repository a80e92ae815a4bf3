"""Proxies and wrapped nodes in one layout: how they start, and what they say of themselves."""

import hashlib
import json
import os
import random
import re
import subprocess
import sys
from pathlib import Path

from layouts import Layout
from machines import Machines
from testbed.machine import Machine
from testbed.network import ask
from testbed.soak import Run
from testbed.waiting import PATIENCE, Stuck, Trouble, wait

PUBLIC, API, BEHIND_RELAY, SERVICE, REDIS = 7117, 7118, 7119, 8080, 6379
TAKEOVER_SECONDS = 2
LEADS = re.compile(r"^spawn_proxy_queue_held\S* 1", re.MULTILINE)
# Files that make the steps of a refill last long enough to be hit.
SMALL_FILES, BULK_BYTES = 200, 2 << 20


def python(script: str, *arguments: object) -> list[str]:
    return [sys.executable, "-S", str(Path(__file__).resolve().with_name(script)), *map(str, arguments)]


def address(node: Machine) -> str:
    return f"{node.address}:{PUBLIC}"


def data(node: Machine) -> Path:
    return node.disk / "data"


class Group:
    def __init__(self, run: Run, machines: Machines, layout: Layout, wrapper_flags: list[str]) -> None:
        self.run, self.machines, self.layout, self._wrapper_flags = run, machines, layout, wrapper_flags
        self.nodes, self.proxies = machines.nodes[: layout.nodes], machines.proxies[: layout.proxies]
        self._secret = run.data / "secret"
        # The node whose disk the present fault has filled. If its wrapper exits, it is started again, as by systemd.
        self.filled: Machine | None = None

    def start(self) -> None:
        self.machines.clear()
        self._secret.touch(0o600)
        self._secret.write_text(os.urandom(32).hex())

        for node in self.nodes:
            data(node).mkdir()
            if self.layout.begins_bare or node is self.nodes[0]:
                self._seed(data(node))
            if self.layout.begins_bare:
                node.run("service", *python("service.py", data(node), PUBLIC))
            else:
                self.wrap(node)
        self._start_proxies()
        self.wait(self.trouble)

    def _seed(self, folder: Path) -> None:
        rng = random.Random(self.run.seed)
        (folder / "bulk.static").write_bytes(rng.randbytes(BULK_BYTES))
        for number in range(SMALL_FILES):
            (folder / f"{number}.static").write_bytes(rng.randbytes(100))

    def wrap(self, node: Machine) -> None:
        port = BEHIND_RELAY if self.layout.has_relays else PUBLIC
        flags = [f"--listen=:{port}", f"--service=127.0.0.1:{SERVICE}", f"--data={data(node)}", f"--secret-file={self._secret}"]
        node.run("wrapper", str(self.run.program), "beside", *flags, *self._wrapper_flags, "--", *python("service.py", data(node), SERVICE))
        if self.layout.has_relays:
            node.run("relay", *python("relay.py", PUBLIC, BEHIND_RELAY))

    def _start_proxies(self) -> None:
        settings = self.run.data / "spawn-proxy.toml"
        settings.write_text('api = { host = "0.0.0.0", insecure = true }\n')
        flags = [f"--config={settings}", f"--nodes-secret-file={self._secret}", f"--ordering={self.layout.ordering}"]
        flags += [f"--node={address(node)}" for node in self.nodes]

        if len(self.proxies) > 1:
            store = self.machines.store
            durable = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
            store.run("redis", "redis-server", "--dir", str(store.disk), "--protected-mode", "no", *durable)
            settings.write_text(f'{settings.read_text()}updates = {{ takeover = "{TAKEOVER_SECONDS}s" }}\n')
            flags.append(f"--log=redis://{store.address}:{REDIS}/0")
        for proxy in self.proxies:
            proxy.run("proxy", str(self.run.program), *flags, f"--data-dir={data(proxy)}")

    def wait(self, trouble: Trouble, seconds: float = 60, every: float = 0.05) -> None:
        wait(trouble, self._crashes, seconds, every)

    def _crashes(self) -> list[str]:
        if self.filled and self.filled.crashed():
            self.run.counts["wrappers ended by a full disk"] += 1
            self.filled.kill()
            self.filled.revive()
        return [crash for machine in self.machines.all if machine is not self.filled for crash in machine.crashed()]

    def trouble(self) -> str | None:
        """Why some proxy does not count all nodes as usable."""
        for proxy in self.proxies:
            status, body = ask(proxy, API, "/readyz")
            if status != 200 or f"{len(self.nodes)} of {len(self.nodes)} usable" not in body:
                return f"{proxy.name} says {body}"
        return None

    def leader(self) -> Machine:
        for proxy in self.proxies:
            if len(self.proxies) == 1 or LEADS.search(ask(proxy, API, "/metrics")[1]):
                return proxy
        raise Stuck("no proxy leads")

    def by_role(self) -> list[Machine]:
        """The primary, then the other nodes."""
        status, body = ask(self.leader(), API, "/nodes")
        primaries = [row["host"] for row in json.loads(body)["data"]["results"] if row.get("primary")] if status == 200 else []
        if not primaries:
            raise Stuck(f"no node is the primary: {body}")
        return sorted(self.nodes, key=lambda node: node.address not in primaries)

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs one as an operator would, on the first proxy's machine."""
        line = [*self.proxies[0].inside, str(self.run.program), *words]
        try:
            return subprocess.run(line, capture_output=True, text=True, timeout=60 * PATIENCE, check=False)
        except subprocess.TimeoutExpired as error:
            raise Stuck(f"`{' '.join(words)}` did not end in {error.timeout:.0f} s") from None

    def must(self, *words: str) -> None:
        if (done := self.command(*words)).returncode != 0:
            raise Stuck(f"`{' '.join(words)}` exits with {done.returncode}: {done.stdout} {done.stderr}")

    def rows(self, node: Machine) -> list[tuple[str, int, str]] | None:
        """Asks the service itself. `None` while it does not run."""
        status, body = ask(node, SERVICE if "wrapper" in node.commands else PUBLIC, "/all")
        return [(name, number, text) for name, number, text in json.loads(body)] if status == 200 else None

    def difference(self) -> str | None:
        """Why the copies are not equal."""
        copies = {node.name: self.rows(node) for node in self.nodes}
        if stopped := [name for name, rows in copies.items() if rows is None]:
            return f"the service does not run on {stopped}"
        sets = {name: set(rows or []) for name, rows in copies.items()}
        shared = set.intersection(*sets.values())
        if any(rows != shared for rows in sets.values()):
            return f"the copies differ, first in { {name: sorted(rows - shared)[:3] for name, rows in sets.items()} }"

        digests = {node.name: digest_of_static_files(data(node)) for node in self.nodes}
        return f"the static files differ: {digests}" if len(set(digests.values())) > 1 else None


def digest_of_static_files(folder: Path) -> str:
    digest = hashlib.sha256()
    try:
        for path in sorted(folder.glob("*.static")):
            digest.update(path.name.encode() + path.read_bytes())
    except FileNotFoundError as error:
        return str(error)
    return digest.hexdigest()[:16]
