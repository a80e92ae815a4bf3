"""spawn-proxy: reads, writes, and a node that was unavailable."""

import contextlib
import statistics
import subprocess
import time

import machine
import wrk
from cases.spawn_proxy_servers import Nodes, SlowNodes, pending, set_maintenance, wait_drained
from contest import Contender, best, interleaved, note, ratio
from tables import contenders as contenders_table

PEERS = [("haproxy", "-v"), ("nginx", "-v"), ("redis-server", "--version")]
CATCH_UP = 100_000
XADDS = 20_000
POST = wrk.ready("""
  local body = string.rep("x", 1024)
  for n = 1, 10000 do ready[n] = wrk.format("POST", "/kv/" .. n, nil, body) end
""")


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


def post(bench, rounds, seconds):
    """Writes to three nodes."""
    nodes = Nodes(bench)
    proxy, mirror = nodes.spawn_proxy("spawn-proxy-post", "--ordering", "path"), nodes.nginx_mirror()

    def drained():
        # Its pending writes are delivered before the next contender starts, and that time is reported.
        start = time.monotonic()
        wait_drained(proxy, pending(proxy))
        return {"drain": time.monotonic() - start}

    load = {"connections": 256, "script": POST}
    nothing = lambda: {"drain": 0.0}
    servers = {
        "direct, one node": Contender(nodes.server, load, after=nothing),
        "spawn-proxy": Contender(proxy, load, after=drained),
        "nginx mirror": Contender(mirror, load, after=nothing),
    }
    rows = interleaved(bench, servers, rounds, seconds)
    for server in (mirror, proxy, nodes.server):
        bench.stop(server)
    return (
        "### POST, 1 KiB, to three nodes, 256 connections, 10,000 paths\n\n"
        "With `--ordering path`. nginx `mirror` stores nothing and ignores the copies' answers."
        " `drain s`: from the end of the load until all nodes had everything.\n\n"
        f"{contenders_table(rows, [('drain s', 'drain')])}\n\n"
        f"{ratio(best(rows, 'spawn-proxy'), best(rows, 'nginx mirror'))}."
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
    rows = interleaved(bench, {name: Contender(server, load) for name, server in servers.items()}, rounds, seconds)
    for server in (*servers.values(), nodes.server):
        bench.stop(server)
    return (
        "### GET within TLS, 600 bytes, 64 connections\n\n"
        "Clients use TLS with one P-256 certificate, nodes plain HTTP."
        f"\n\n{contenders_table(rows)}\n\n{ratio(best(rows, 'spawn-proxy'), best(rows, 'haproxy'))}."
    )


def post_tls(bench, rounds, seconds):
    """Writes over TLS; haproxy sends each to one node."""
    nodes = Nodes(bench)
    proxy = nodes.spawn_proxy("spawn-proxy-post-tls", tls=True)
    one, two = nodes.haproxy(1, tls=True), nodes.haproxy(2, tls=True)

    def drained():
        start = time.monotonic()
        wait_drained(proxy, pending(proxy))
        return {"drain": time.monotonic() - start}

    load = {"connections": 256, "script": POST, "scheme": "https"}
    nothing = lambda: {"drain": 0.0}
    servers = {
        "spawn-proxy, three nodes": Contender(proxy, load, after=drained),
        "haproxy nbthread 1, one node": Contender(one, load, after=nothing),
        "haproxy nbthread 2, one node": Contender(two, load, after=nothing),
    }
    rows = interleaved(bench, servers, rounds, seconds)
    for server in (proxy, one, two, nodes.server):
        bench.stop(server)
    return (
        "### POST within TLS, 1 KiB, 256 connections, 10,000 paths\n\n"
        "haproxy sends to one node and stores nothing."
        f"\n\n{contenders_table(rows, [('drain s', 'drain')])}"
    )


ORDERS = ("global", "causal", "path")


def orders(bench, rounds, seconds):
    """Writes in each of the orders, to nodes that answer at once and to nodes that take 5 ms."""
    sections = []
    for kind, nodes in (("answer at once", Nodes(bench)), ("take 5 ms", SlowNodes(bench, 5))):
        proxies = {order: nodes.spawn_proxy(f"spawn-proxy-{order}", "--ordering", order) for order in ORDERS}
        mirror = nodes.nginx_mirror()

        def drained(proxy):
            start = time.monotonic()
            wait_drained(proxy, pending(proxy))
            return {"drain": time.monotonic() - start}

        load = {"connections": 256, "script": POST}
        contenders = {
            order: Contender(proxy, load, after=lambda proxy=proxy: drained(proxy)) for order, proxy in proxies.items()
        }
        contenders["nginx mirror"] = Contender(mirror, load, after=lambda: {"drain": 0.0})
        rows = interleaved(bench, contenders, rounds, seconds)
        for server in (mirror, *proxies.values()):
            bench.stop(server)
        caught = {order: catch_up_once(bench, nodes, seconds, order, 20 * rows[0]["rate"]) for order in ORDERS}
        bench.stop(nodes.server)
        rates = ", ".join(f"{run['rate']:,.0f}/s (`{order}`)" for order, run in caught.items())
        sections.append(
            f"Nodes that {kind}:\n\n{contenders_table(rows, [('drain s', 'drain')])}\n\n"
            f"A node that returns catches up at {rates}."
        )
    return "### The three orders: POST, 1 KiB, to three nodes, 256 connections, 10,000 paths\n\n" + "\n\n".join(sections)


def catch_up_once(bench, nodes, seconds, order="global", backlog=CATCH_UP):
    """A node is out for a while and comes back: how fast it gets what it missed, against plain POSTs."""
    proxy = nodes.spawn_proxy("spawn-proxy-catch-up", "--ordering", order)
    lagging = f"127.0.0.1:{nodes.ports[2]}"
    set_maintenance(proxy, lagging, True)
    while pending(proxy)[lagging] < backlog:
        wrk.run(bench.folder, proxy.port, connections=64, seconds=2, script=POST)
    wait_drained(proxy, [node for node in pending(proxy) if node != lagging])
    direct = wrk.run(bench.folder, nodes.server.port, connections=1, seconds=seconds, script=POST)
    backlog = pending(proxy)[lagging]
    before, start = machine.cpu_seconds(proxy.pid), time.monotonic()
    set_maintenance(proxy, lagging, False)
    wait_drained(proxy, [lagging])
    took = time.monotonic() - start
    used = machine.cpu_seconds(proxy.pid) - before
    bench.stop(proxy)
    return {"backlog": backlog, "rate": backlog / took, "direct": direct["rate"], "cpu_us": used * 1e6 / backlog}


def catch_up(bench, rounds, seconds):
    """The medians of up to three such times."""
    nodes = Nodes(bench)
    runs = []
    for number in range(min(rounds, 3)):
        runs.append(catch_up_once(bench, nodes, seconds))
        note(f"round {number + 1}: catch-up: {runs[-1]['rate']:.0f}/s, direct {runs[-1]['direct']:.0f}/s")
    bench.stop(nodes.server)
    row = {key: statistics.median(run[key] for run in runs) for key in runs[0]}
    return (
        "### A node comes back\n\n"
        f"A node that missed {row['backlog']:,.0f} writes of 1 KiB (`--ordering global`) caught up at"
        f" {row['rate']:,.0f}/s: {row['rate'] / row['direct']:.2f} x plain POSTs over one connection,"
        f" {row['cpu_us']:.1f} us of processor time each."
    )


def xadd(port, seconds):
    """Bare XADDs of the same bytes, one at a time on each of 50 connections: redis-benchmark's maximum rate per second."""
    command = ["redis-benchmark", "-p", str(port), "-c", "50", "-n", str(XADDS), "-d", "1024", "--csv"]
    command += ["XADD", "bare", "*", "r", "x" * 1024]
    limit = max(seconds * 20, 120)
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=limit)
    return float(done.stdout.splitlines()[-1].split('","')[1].strip('"'))


def redis(bench, rounds, seconds):
    """Writes with the log in Redis, through two proxies, against bare XADDs of the same bytes."""
    nodes = Nodes(bench)
    server = nodes.redis()
    address = f"redis://127.0.0.1:{server.port}/0?stream=bench"
    proxies = [nodes.spawn_proxy(f"spawn-proxy-redis-{number}", "--log", address) for number in (1, 2)]
    load = {"connections": 256, "script": POST}

    def drained():
        start = time.monotonic()
        wait_drained(proxies[0], pending(proxies[0]))
        return {"drain": time.monotonic() - start}

    contenders = {
        "spawn-proxy, delivers": Contender(proxies[0], load, after=drained),
        "spawn-proxy, the other": Contender(proxies[1], load, after=drained),
    }
    rows = interleaved(bench, contenders, rounds, seconds)
    bare = statistics.median(xadd(server.port, seconds) for _ in range(rounds))
    for each in (*proxies, server, nodes.server):
        bench.stop(each)
    return (
        "### POST, 1 KiB, to three nodes, log in Redis, 256 connections\n\n"
        "Redis has `appendfsync always`. One proxy delivers to all nodes; the other learns of the answers"
        f" through Redis. Bare `XADD` of the same bytes: {bare:,.0f}/s.\n\n"
        f"{contenders_table(rows, [('drain s', 'drain')])}"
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


CASES = {"get": get, "post": post, "orders": orders, "get-tls": get_tls, "post-tls": post_tls, "catch-up": catch_up, "redis": redis, "panel": panel}
