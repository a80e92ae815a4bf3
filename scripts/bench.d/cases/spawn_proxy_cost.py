"""What spawn-proxy costs a service: for one client, under a mixed load, and in front of a real one."""

import contextlib
import functools
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import wrk
from contest import Contender, best, interleaved, ratio
from servers import Bench, Server, free_ports
from tables import contenders as contenders_table
from tables import table

from cases.spawn_proxy_servers import POST, Nodes, SlowNodes, drained

# The figures of one contender.
Row = dict[str, Any]

MIX = wrk.ready("""
  local body = string.rep("x", 1024)
  for n = 1, 10000 do
    ready[n] = n % 20 == 0 and wrk.format("POST", "/kv/" .. n, nil, body) or wrk.format("GET", "/kv/" .. n)
  end
""")

# One request in `every` replaces the metric of one of 20 jobs; the others scrape them all.
PUSHES = """
  local text = {{["Content-Type"] = "text/plain"}}
  for n = 1, 2000 do
    local job = "/metrics/job/j" .. math.floor(n / {every}) % 20
    ready[n] = n % {every} == 0 and wrk.format("PUT", job, text, "rows " .. n .. "\\n") or wrk.format("GET", "/metrics")
  end
"""


class Pushgateways(Nodes):
    """Copies of the Prometheus Pushgateway, which keep their data in memory."""

    def __init__(self, bench: Bench, count: int) -> None:
        self.bench, self.ports, self.copies = bench, [], []
        for _ in range(count):
            (port,) = free_ports(1)
            command = ["prometheus-pushgateway", f"--web.listen-address=127.0.0.1:{port}", "--persistence.file="]
            self.copies.append(bench.start(f"pushgateway-{port}", command, port, path="/-/ready"))
            self.ports.append(port)


def through(proxy: Server, load: dict[str, Any]) -> Contender:
    """A spawn-proxy whose pending writes are delivered before the next contender starts."""
    return Contender(proxy, load, after=functools.partial(drained, proxy))


def with_probes(bench: Bench, contender: Contender, seconds: int) -> Contender:
    """Adds a client that only reads and one that only writes, since wrk has one latency for all its requests."""
    seen: Row = {}

    def probe(name: str, script: str) -> None:
        os.makedirs(folder := os.path.join(bench.folder, name), exist_ok=True)
        seen[name] = wrk.run(folder, contender.server.port, 1, seconds, script=script)["p99"]

    @contextlib.contextmanager
    def during() -> Iterator[None]:
        with ThreadPoolExecutor() as pool:
            runs = [pool.submit(probe, *kind) for kind in (("reads", ""), ("writes", POST))]
            yield
        for run in runs:
            run.result()

    return Contender(contender.server, contender.load, during, lambda: contender.after() | seen)


def latency_row(name: str, direct: Row, proxied: Row) -> list[object]:
    """One kind of request, direct and through the proxy."""
    times = [f"{row['p50']:.3f}/{row['p99']:.3f}" for row in (direct, proxied)]
    rates = [f"{row['rate']:,.0f}" for row in (direct, proxied)]
    added, share = proxied["p50"] - direct["p50"], proxied["rate"] / direct["rate"]
    return [name, *times, f"{added:.3f}", "/".join(rates), f"{share:.2f}", direct["errors"] + proxied["errors"]]


def one_client(bench: Bench, rounds: int, seconds: int) -> str:
    """One connection that sends a request as soon as it has the answer before."""
    fast, slow = Nodes(bench), SlowNodes(bench, 5)
    read, write = {"connections": 1}, {"connections": 1, "script": POST}
    body = []
    for name, nodes, load, mode in (
        ("read", fast, read, "primary"),
        ("write, `primary`", fast, write, "primary"),
        ("write, `broadcast`", fast, write, "broadcast"),
        ("write, `primary`, 5 ms nodes", slow, write, "primary"),
        ("write, `broadcast`, 5 ms nodes", slow, write, "broadcast"),
    ):
        proxy = nodes.spawn_proxy("spawn-proxy-one-client", "--mode", mode)
        pair = {f"{name}, direct": Contender(nodes.server, load), name: through(proxy, load)}
        body.append(latency_row(name, *interleaved(bench, pair, rounds, seconds)))
        bench.stop(proxy)
    for nodes in (fast, slow):
        bench.stop(nodes.server)
    head = ["", "direct p50/p99 ms", "proxy p50/p99 ms", "added ms", "req/s, direct/proxy", "ratio", "errors"]
    return (
        "### One client\n\n"
        "One connection, straight to one node or through spawn-proxy to three. Reads get 600 bytes, writes send 1 KiB."
        f" `added ms` is the difference of the two p50. Each row is a run of its own.\n\n{table(head, body)}"
    )


def mix(bench: Bench, rounds: int, seconds: int) -> str:
    """Mostly reads, with some writes among them on the same connections."""
    nodes = Nodes(bench)
    load = {"connections": 64, "script": MIX}
    contenders = {
        "direct, one node": Contender(nodes.server, load),
        "spawn-proxy": through(nodes.spawn_proxy("spawn-proxy-mix", "--round-robin"), load),
        "haproxy nbthread 2": Contender(nodes.haproxy(2), load),
    }
    contenders = {name: with_probes(bench, contender, seconds) for name, contender in contenders.items()}
    rows = interleaved(bench, contenders, rounds, seconds)
    apart = [("reads' p99", "reads"), ("writes' p99", "writes")]
    for contender in reversed(contenders.values()):
        bench.stop(contender.server)
    return (
        "### 95 % GET and 5 % POST, 64 connections\n\n"
        "spawn-proxy stores each write and sends it to three nodes; haproxy sends it to one. The last two columns are"
        " of two more connections, which only read or only write."
        f"\n\n{contenders_table(rows, apart)}\n\n{ratio(best(rows, 'spawn-proxy'), best(rows, 'haproxy'))}."
    )


def real(bench: Bench, rounds: int, seconds: int) -> str:
    """A real service alone, and as three copies behind the proxy."""
    alone, three = Pushgateways(bench, 1), Pushgateways(bench, 3)
    proxy = three.spawn_proxy("spawn-proxy-real", "--profile", "pushgateway", path="/metrics")
    body = []
    for name, connections, every in (
        ("pushes, 1 connection", 1, 1),
        ("pushes, 16 connections", 16, 1),
        ("95 % scrapes, 16 connections", 16, 20),
    ):
        load = {"connections": connections, "script": wrk.ready(PUSHES.format(every=every))}
        pair = {f"{name}, alone": Contender(alone.copies[0], load), name: through(proxy, load)}
        body.append(latency_row(name, *interleaved(bench, pair, rounds, seconds)))
    for server in (proxy, *three.copies, *alone.copies):
        bench.stop(server)
    head = ["", "alone p50/p99 ms", "three p50/p99 ms", "added ms", "req/s, alone/three", "ratio", "errors"]
    return (
        "### A real service, alone and as three copies\n\n"
        "The Prometheus Pushgateway with 20 jobs, and spawn-proxy with `--profile pushgateway`. The copies share this"
        f" machine's cores, and each carries out every push. Each row is a run of its own.\n\n{table(head, body)}"
    )
