"""spawn-proxy: reads, writes, and a node that was unavailable."""

import contextlib
import statistics
import subprocess
import time

import wrk
from cases import spawn_proxy_beside, spawn_proxy_cost, spawn_proxy_idle, spawn_proxy_ids
from cases.spawn_proxy_servers import POST, Nodes, SlowNodes, drained, pending, set_maintenance, wait_drained
from contest import Contender, best, interleaved, ratio
from tables import contenders as contenders_table

PEERS = [("haproxy", "-v"), ("nginx", "-v"), ("redis-server", "--version"), ("prometheus-pushgateway", "--version")]
XADDS = 20_000
# A turn begins with a handshake for each connection. On a slow processor, HAProxy would spend most of a short one on those.
LEAST_SECONDS_WITHIN_TLS = 6


def get(bench, rounds, seconds):
    """Reads, against proxies that do nothing else."""
    nodes = Nodes(bench)
    servers = {
        "direct": nodes.server,
        "spawn-proxy": nodes.spawn_proxy("spawn-proxy-get", "--round-robin"),
        "haproxy nbthread 1": nodes.haproxy(1),
        "haproxy nbthread 2": nodes.haproxy(2),
        "nginx 1 worker": nodes.nginx(1),
        "nginx 2 workers": nodes.nginx(2),
    }
    load = {"connections": 64}
    rows = interleaved(bench, {name: Contender(server, load) for name, server in servers.items()}, rounds, seconds)
    for server in servers.values():
        bench.stop(server)
    return (
        "### GET, 600 bytes, 64 connections\n\nNodes are one nginx worker on three ports.\n\n"
        f"{contenders_table(rows)}\n\n{ratio(best(rows, 'spawn-proxy'), best(rows, 'haproxy'))}."
    )


def get_tls(bench, rounds, seconds):
    """Reads over TLS, on keep-alive connections."""
    nodes = Nodes(bench)
    servers = {
        "spawn-proxy": nodes.spawn_proxy("spawn-proxy-get-tls", "--round-robin", tls=True),
        "haproxy nbthread 1": nodes.haproxy(1, tls=True),
        "haproxy nbthread 2": nodes.haproxy(2, tls=True),
    }
    load = {"connections": 64, "scheme": "https"}
    seconds = max(seconds, LEAST_SECONDS_WITHIN_TLS)
    rows = interleaved(bench, {name: Contender(server, load) for name, server in servers.items()}, rounds, seconds)
    for server in (*servers.values(), nodes.server):
        bench.stop(server)
    return (
        "### GET within TLS, 600 bytes, 64 connections\n\n"
        f"Clients use TLS with one P-256 certificate, nodes plain HTTP. Each turn lasts {seconds} s, and includes its handshakes."
        f"\n\n{contenders_table(rows)}\n\n{ratio(best(rows, 'spawn-proxy'), best(rows, 'haproxy'))}."
    )


def post_tls(bench, rounds, seconds):
    """Writes over TLS; haproxy sends each to one node."""
    nodes = Nodes(bench)
    proxy = nodes.spawn_proxy("spawn-proxy-post-tls", tls=True)
    one, two = nodes.haproxy(1, tls=True), nodes.haproxy(2, tls=True)
    load = {"connections": 64, "script": POST, "scheme": "https"}
    seconds = max(seconds, LEAST_SECONDS_WITHIN_TLS)
    nothing = lambda: {"drain": 0.0}
    servers = {
        "spawn-proxy, three nodes": Contender(proxy, load, after=lambda: drained(proxy)),
        "haproxy nbthread 1, one node": Contender(one, load, after=nothing),
        "haproxy nbthread 2, one node": Contender(two, load, after=nothing),
    }
    rows = interleaved(bench, servers, rounds, seconds)
    for server in (proxy, one, two, nodes.server):
        bench.stop(server)
    return (
        "### POST within TLS, 1 KiB, 64 connections, 10,000 paths\n\n"
        f"haproxy sends to one node and stores nothing. Each turn lasts {seconds} s, and includes its handshakes."
        f"\n\n{contenders_table(rows, [('drain s', 'drain')])}"
    )


ORDERS = ("global", "causal", "path")


def orders(bench, rounds, seconds):
    """Writes in each of the orders, to nodes that respond at once and to nodes that take 5 ms."""
    sections = []
    for kind, nodes in (("respond at once", Nodes(bench)), ("take 5 ms", SlowNodes(bench, 5))):
        proxies = {order: nodes.spawn_proxy(f"spawn-proxy-{order}", "--ordering", order) for order in ORDERS}
        mirror = nodes.nginx_mirror()

        load = {"connections": 256, "script": POST}
        contenders = {
            order: Contender(proxy, load, after=lambda proxy=proxy: drained(proxy)) for order, proxy in proxies.items()
        }
        contenders["nginx mirror"] = Contender(mirror, load, after=lambda: {"drain": 0.0})
        rows = interleaved(bench, contenders, rounds, seconds)
        for server in (mirror, *proxies.values()):
            bench.stop(server)
        # What arrives in two runs at the rate of the slowest order.
        backlog = round(2 * seconds * min(row["rate"] for row in rows if row["name"] in ORDERS))
        rates = ", ".join(f"{catch_up(bench, nodes, order, backlog):,.0f}/s (`{order}`)" for order in ORDERS)
        bench.stop(nodes.server)
        sections.append(
            f"Nodes that {kind}:\n\n{contenders_table(rows, [('drain s', 'drain')])}\n\n"
            f"`path` makes {ratio(best(rows, 'path'), best(rows, 'nginx mirror'))}."
            f" A node that has missed at least {backlog:,} writes catches up at {rates}."
        )
    return (
        "### The three orders: POST, 1 KiB, to three nodes, 256 connections, 10,000 paths\n\n"
        "nginx `mirror` stores nothing and ignores the copies' responses."
        " `drain s`: from the end of the load until all nodes had everything.\n\n" + "\n\n".join(sections)
    )


def catch_up(bench, nodes, order, backlog):
    """A node is out for a while and comes back: how many of the writes that it missed it gets in a second."""
    proxy = nodes.spawn_proxy("spawn-proxy-catch-up", "--ordering", order)
    lagging = f"127.0.0.1:{nodes.ports[2]}"
    set_maintenance(proxy, lagging, True)
    while pending(proxy)[lagging] < backlog:
        wrk.run(bench.folder, proxy.port, connections=64, seconds=1, script=POST)
    wait_drained(proxy, [node for node in pending(proxy) if node != lagging])
    missed, start = pending(proxy)[lagging], time.monotonic()
    set_maintenance(proxy, lagging, False)
    wait_drained(proxy, [lagging])
    took = time.monotonic() - start
    bench.stop(proxy)
    return missed / took


def xadd(port, seconds):
    """Bare XADDs of the same bytes, one at a time on each of 50 connections: redis-benchmark's maximum rate per second."""
    command = ["redis-benchmark", "-p", str(port), "-c", "50", "-n", str(XADDS), "-d", "1024", "--csv"]
    command += ["XADD", "bare", "*", "r", "x" * 1024]
    limit = max(seconds * 20, 120)
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=limit)
    return float(done.stdout.splitlines()[-1].split('","')[1].strip('"'))


def redis(bench, rounds, seconds):
    """Writes and reads with the log in Redis, through the leader and a follower, and bare XADDs of the same bytes."""
    nodes = Nodes(bench)
    server = nodes.redis()
    writes, reads, proxies = {}, {}, []
    for choice, flag in (("global", "--ordering"), ("causal", "--ordering"), ("broadcast", "--mode")):
        flags = ["--log", f"redis://127.0.0.1:{server.port}/0?stream={choice}", flag, choice, "--round-robin"]
        # The first to start leads.
        for role in ("leader", "follower"):
            proxy = nodes.spawn_proxy(f"spawn-proxy-{choice}-{role}", *flags)
            proxies.append(proxy)
            load = {"connections": 256, "script": POST}
            writes[f"{choice}, {role}"] = Contender(proxy, load, after=lambda proxy=proxy: drained(proxy))
            if choice == "global":
                reads[role] = Contender(proxy, {"connections": 64})
    read_rows, write_rows = (interleaved(bench, contenders, rounds, seconds) for contenders in (reads, writes))
    bare = statistics.median(xadd(server.port, seconds) for _ in range(rounds))
    for each in (*proxies, server, nodes.server):
        bench.stop(each)
    return (
        "### Two proxies on a log in Redis\n\n"
        "Redis has `appendfsync always`. `CPU us/req` and `RSS` are those of the proxy that has the clients.\n\n"
        f"POST, 1 KiB, to three nodes, 256 connections. The nodes take turns in `primary` mode with `global` order, the defaults."
        f" Bare `XADD` of the same bytes: {bare:,.0f}/s.\n\n"
        f"{contenders_table(write_rows, [('drain s', 'drain')])}\n\n"
        f"GET, 600 bytes, 64 connections:\n\n{contenders_table(read_rows)}"
    )


@contextlib.contextmanager
def panel_open(proxy):
    """Reads what the panel reads, as long as it lasts."""
    address = f"http://127.0.0.1:{proxy.api}/events"
    with subprocess.Popen(["curl", "-sN", address], stdout=subprocess.DEVNULL) as reader:
        yield
        reader.kill()


def panel(bench, rounds, seconds):
    """Reads with the panel closed and open."""
    nodes = Nodes(bench)
    proxy = nodes.spawn_proxy("spawn-proxy-panel", "--round-robin")
    load = {"connections": 64}
    contenders = {
        "panel closed": Contender(proxy, load),
        "panel open": Contender(proxy, load, during=lambda: panel_open(proxy)),
    }
    rows = interleaved(bench, contenders, rounds, seconds)
    for server in (proxy, nodes.server):
        bench.stop(server)
    return f"### GET while the panel is open, 600 bytes, 64 connections\n\n{contenders_table(rows)}"


CASES = {
    "one-client": spawn_proxy_cost.one_client,
    "get": get,
    "mix": spawn_proxy_cost.mix,
    "orders": orders,
    "real": spawn_proxy_cost.real,
    "get-tls": get_tls,
    "post-tls": post_tls,
    "redis": redis,
    "ids": spawn_proxy_ids.ids,
    "idle": spawn_proxy_idle.idle,
    "panel": panel,
    "wrapped": spawn_proxy_beside.requests,
    "refill": spawn_proxy_beside.refills,
}
