"""What idle connections cost spawn-proxy and nginx."""

import contextlib
import http.client
import resource
import time

import machine
from servers import Bench, Server
from tables import table

from cases.spawn_proxy_servers import Nodes

# The proxy admits so many with a limit of 20,000 open files.
CONNECTIONS = 7_000


def growth_in_mib(server: Server) -> float:
    """Each connection makes one request, and stays open."""
    before = machine.rss_mib(server.pid)

    with contextlib.ExitStack() as open_connections:
        for _ in range(CONNECTIONS):
            connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=10)
            open_connections.callback(connection.close)
            connection.request("GET", "/")
            connection.getresponse().read()

        time.sleep(2)
        return float(machine.rss_mib(server.pid) - before)


def idle(bench: Bench, _rounds: int, _seconds: int) -> str:
    _, most_descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_descriptors, most_descriptors))

    nodes = Nodes(bench)
    servers = {"spawn-proxy": nodes.spawn_proxy("spawn-proxy-idle"), "nginx": nodes.nginx(2)}
    rows = []
    for name, server in servers.items():
        growth = growth_in_mib(server)
        rows.append([name, f"{growth * 2**20 / CONNECTIONS:,.0f}", f"{machine.rss_mib(server.pid):.1f}"])
        bench.stop(server)
    bench.stop(nodes.server)

    return (
        f"### {CONNECTIONS:,} idle connections\n\n"
        "Each has made one request without TLS. nginx has two workers, and sets part of the memory aside when it starts. One run each."
        f"\n\n{table(['', 'growth, bytes/connection', 'RSS afterwards, MiB'], rows)}"
    )
