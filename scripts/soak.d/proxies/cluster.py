"""Three proxies, three Redis with a Sentinel beside each, and three nodes: how they start, and what they say of themselves."""

import contextlib
import json
import re
import shlex
import socket
import sys
from collections import Counter
from pathlib import Path
from typing import Any, BinaryIO

from node import PORT as NODE
from testbed.network import Host, Router, ask
from testbed.waiting import Stuck, Trouble, wait

REDIS, SENTINEL, PROXY, API = 6379, 26379, 7117, 7118
# In seconds. The first two are the lowest that spawn-proxy allows.
TAKEOVER, CHECK_EVERY, CHECK_TIMEOUT = 2, 1, 1
# Sentinel's own periods, in milliseconds. With its defaults, a former master needs ten seconds to become a replica.
PERIODS = {"info-period": 300, "ping-period": 200, "ask-period": 200, "publish-period": 200, "tilt-period": 1000}


def redis(host: Host, port: int, *command: object) -> Any:
    """One command's reply, or None for an error or no reply."""

    def reply(stream: BinaryIO) -> Any:
        line = stream.readline().decode().strip()
        kind, rest = line[:1], line[1:]
        if kind in ("", "-") or rest == "-1":
            return None
        if kind == "*":
            return [reply(stream) for _ in range(int(rest))]
        return stream.read(int(rest) + 2)[:-2].decode() if kind == "$" else rest

    with contextlib.suppress(OSError), socket.create_connection((host.address, port), timeout=1) as connection:
        connection.sendall(" ".join(map(str, command)).encode() + b"\r\n")
        with connection.makefile("rb") as stream:
            return reply(stream)
    return None


class Cluster:
    def __init__(self, data: Path, logs: Path) -> None:
        self.data, self.router = data, Router()
        names = [f"{kind}{number}" for kind in ("proxy", "redis", "node") for number in (1, 2, 3)]
        self.hosts = [Host(name, number, logs) for number, name in enumerate(names, 1)]
        self.proxies, self.stores, self.nodes = self.hosts[:3], self.hosts[3:6], self.hosts[6:]
        # A Redis host that a fault has cut off. The soak still reaches it, and must not believe it.
        self.isolated: Host | None = None

    def start(self, program: Path, mode: str) -> None:
        node = [sys.executable, str(Path(__file__).with_name("node.py"))]
        for host in self.nodes:
            host.run("node", *node, "serve", str(self.data / host.name))
        for host in self.stores:
            self._start_redis(host)
        self.wait(self.redis_trouble)
        sentinels = ",".join(f"{host.address}:{SENTINEL}" for host in self.stores)
        settings = self.data / "spawn-proxy.toml"
        settings.write_text(f"""
            mode = "{mode}"
            log = "redis://{sentinels}/0?sentinel=log&replicas=1"
            timeout = "2s"
            clone-command = '{shlex.join(node)} copy "$SPAWN_CLONE_FROM" "$SPAWN_CLONE_TO"'
            api = {{ host = "0.0.0.0", insecure = true }}
            health-check = {{ seconds = {CHECK_EVERY}, timeout = "{CHECK_TIMEOUT}s" }}
            updates = {{ takeover = "{TAKEOVER}s", retry-max = "500ms" }}
        """)
        flags = ["--config", str(settings), "--round-robin", *(f"--node={host.address}:{NODE}" for host in self.nodes)]
        for host in self.proxies:
            host.run("spawn-proxy", str(program), *flags, "--data-dir", str(self.data / host.name))
        self.wait(self.proxy_trouble)

    def _start_redis(self, host: Host) -> None:
        folder, first = self.data / host.name, self.stores[0]
        folder.mkdir()
        common = f"dir {folder}\nbind {host.address}\nprotected-mode no\n"
        (folder / "redis.conf").write_text(
            f'{common}save ""\nappendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n'
            + ("" if host is first else f"replicaof {first.address} {REDIS}\n")
        )
        (folder / "sentinel.conf").write_text(
            f"{common}sentinel monitor log {first.address} {REDIS} 2\n"
            "sentinel down-after-milliseconds log 1000\nsentinel failover-timeout log 2000\n"
        )
        host.run("redis", "redis-server", str(folder / "redis.conf"))
        host.run("sentinel", "redis-server", str(folder / "sentinel.conf"), "--sentinel")

    def restore(self) -> None:
        self.router.restore()
        self.isolated = None
        for host in self.hosts:
            host.revive()

    def wait(self, trouble: Trouble) -> None:
        wait(trouble, lambda: [crash for host in self.hosts for crash in host.crashed()])

    def master(self) -> Host | None:
        """The Redis that most Sentinels name."""
        named = [redis(host, SENTINEL, "SENTINEL get-master-addr-by-name log") for host in self.stores]
        votes = Counter(address[0] for address in named if address)
        return next((host for host in self.stores if votes[host.address] >= 2), None)

    def replicas(self, master: Host | None) -> int:
        info = master and redis(master, REDIS, "INFO replication")
        return info.count("state=online") if info and "role:master" in info else 0

    def redis_trouble(self) -> str | None:
        """Why Redis could not survive another fault yet."""
        master = self.master()
        for host in self.stores:
            # A Sentinel forgets these at a restart. Before Redis 7 it refuses them, and the soak only takes longer.
            redis(host, SENTINEL, "SENTINEL DEBUG", *(word for period in PERIODS.items() for word in period))
        if master is None or self.replicas(master) < 2:
            return "Redis has no master with two replicas"
        for host in self.stores:
            lists = [redis(host, SENTINEL, f"SENTINEL {what} log") or [] for what in ("replicas", "sentinels")]
            records = [redis(host, SENTINEL, "SENTINEL master log") or [], *lists[0], *lists[1]]
            known = [dict(zip(record[::2], record[1::2], strict=True)) for record in records]
            flags = [record.get("flags") for record in known]
            if flags != ["master", "slave", "slave", "sentinel", "sentinel"] or known[0]["ip"] != master.address:
                return f"the Sentinel on {host.name} sees {flags}"
        return None

    def leaders(self) -> list[Host]:
        held = re.compile(r"^spawn_proxy_queue_held\S* 1", re.MULTILINE)
        return [host for host in self.proxies if held.search(ask(host, API, "/metrics")[1])]

    def queues(self) -> dict[Host, dict[str, Any]]:
        """Each node's queue, or nothing if the API does not answer."""
        status, body = ask(self.proxies[0], API, "/queues")
        queues = {queue["node"]: queue for queue in json.loads(body)["data"]["results"]} if status == 200 else {}
        return {host: queues[name] for host in self.nodes if (name := f"{host.address}:{NODE}") in queues}

    def proxy_trouble(self) -> str | None:
        for host in self.proxies:
            status, body = ask(host, API, "/readyz")
            if status != 200:
                return f"{host.name} is not ready: {body}"
        return None if self.leaders() else "no proxy leads"

    def node_trouble(self) -> str | None:
        """Why a node that is not out of sync does not serve yet, or still lacks writes."""
        queues = self.queues()
        for host in self.nodes:
            queue = queues.get(host)
            if queue is None:
                return f"the API shows no queue of {host.name}"
            unsure = queue.get("sync", {}).get("state") in ("in-doubt", "probation")
            if queue["state"] != "out-of-sync" and (queue["state"] != "flowing" or queue["pending"] or unsure):
                return f"the queue of {host.name} is {json.dumps(queue)}"
        return None

    def clone(self, source: Host, target: Host) -> None:
        path = f"/nodes/{target.address}/{NODE}/clone?from={source.address}:{NODE}"
        status, body = ask(self.proxies[0], API, path, "POST")
        if status != 202:
            raise Stuck(f"the clone to {target.name} got {status}: {body}")
        self.wait(self.node_trouble)

    def data_of(self, node: Host, path: str) -> Any:
        status, body = ask(node, NODE, path)
        if status != 200:
            raise Stuck(f"{node.name} does not answer: {body}")
        return json.loads(body)
