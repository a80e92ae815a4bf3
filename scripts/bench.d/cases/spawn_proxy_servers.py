"""spawn-proxy and its peers in front of three nodes."""

import json
import os
import time

import wrk
from servers import ask, free_ports, wait_until

BODY = "x" * 600
POST = wrk.ready("""
  local body = string.rep("x", 1024)
  for n = 1, 10000 do ready[n] = wrk.format("POST", "/kv/" .. n, nil, body) end
""")

HAPROXY = """
global
    nbthread {threads}
    maxconn 8192
defaults
    mode http
    http-reuse always
    timeout connect 5s
    timeout client 60s
    timeout server 60s
frontend in
    bind 127.0.0.1:{port}{tls}
    default_backend out
backend out
    balance roundrobin
{servers}
"""

# Each request waits, then is answered at once.
WAIT = "core.register_action('wait', {{ 'http-req' }}, function(txn) core.msleep({milliseconds}) end, 0)"
SLOW = """
global
    maxconn 8192
    lua-load {script}
defaults
    mode http
    timeout client 60s
frontend nodes
{binds}
    http-request lua.wait
    http-request return status 200 content-type text/plain string ok
"""

# With everything that is accepted on its way to three nodes, a queue may take a while to empty.
DRAIN_LIMIT = 600


class Nodes:
    """One nginx worker on three ports: 600 bytes for a read, a few for anything else."""

    def __init__(self, bench):
        self.bench, self.ports = bench, free_ports(3)
        listens = " ".join(f"listen 127.0.0.1:{port} reuseport backlog=4096;" for port in self.ports)
        body = f"""server {{ {listens}
            location / {{
                if ($request_method = POST) {{ return 200 "ok"; }}
                return 200 "{BODY}";
            }} }}"""
        self.server = bench.nginx("nodes", body, self.ports[0])

    def spawn_proxy(self, name, *flags, tls=False, path="/"):
        """A spawn-proxy in front of them with a fresh log."""
        port, api = free_ports(2)
        data = os.path.join(self.bench.folder, f"data-{name}-{time.monotonic_ns()}")
        command = ["spawn-proxy", "--host", "127.0.0.1", "--port", str(port), "--api-port", str(api)]
        command += ["--data-dir", data, "--log-format", "json", *flags]
        for node in self.ports:
            command += ["--node", f"127.0.0.1:{node}"]
        if tls:
            certificate, key, _ = self.bench.certificate()
            command += ["--tls-cert", certificate, "--tls-key", key]
        server = self.bench.start(name, command, port, path, tls)
        server.api = api
        return server

    def redis(self):
        """A Redis that syncs each write before it acknowledges it."""
        (port,) = free_ports(1)
        data = os.path.join(self.bench.folder, f"redis-{time.monotonic_ns()}")
        os.makedirs(data)
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", data, "--save", ""]
        command += ["--appendonly", "yes", "--appendfsync", "always", "--maxmemory-policy", "noeviction"]
        return self.bench.start("redis", command, port, path=None)

    def haproxy(self, threads, tls=False):
        """Round robin over the three."""
        (port,) = free_ports(1)
        servers = "".join(f"    server n{node} 127.0.0.1:{node} check\n" for node in self.ports)
        bound = f" ssl crt {self.bench.certificate()[2]}" if tls else ""
        text = HAPROXY.format(threads=threads, port=port, servers=servers, tls=bound)
        config = self.bench.file(f"haproxy-{threads}{'-tls' if tls else ''}.cfg", text)
        command = ["haproxy", "-db", "-f", config]
        return self.bench.start(f"haproxy nbthread {threads}{' TLS' if tls else ''}", command, port, tls=tls)

    def nginx(self, workers):
        """Round robin over the three with keep-alive connections."""
        (port,) = free_ports(1)
        servers = " ".join(f"server 127.0.0.1:{node};" for node in self.ports)
        body = f"""upstream nodes {{ {servers} keepalive 64; }}
            server {{ listen 127.0.0.1:{port} reuseport backlog=4096;
                location / {{ proxy_pass http://nodes; }} }}"""
        return self.bench.nginx(f"nginx-proxy-{workers}", body, port, workers)

    def nginx_mirror(self):
        """Proxies to the first node and mirrors to the others, without waiting for them."""
        (port,) = free_ports(1)
        upstreams = "".join(
            f"upstream node{number} {{ server 127.0.0.1:{to}; keepalive 256; }}"
            for number, to in enumerate(self.ports, 1)
        )
        body = f"""{upstreams}
            server {{ listen 127.0.0.1:{port} reuseport backlog=4096;
                location / {{ mirror /mirror2; mirror /mirror3; proxy_pass http://node1; }}
                location = /mirror2 {{ internal; proxy_pass http://node2$request_uri; }}
                location = /mirror3 {{ internal; proxy_pass http://node3$request_uri; }} }}"""
        return self.bench.nginx("nginx-mirror", body, port)


class SlowNodes(Nodes):
    """Three nodes that take a while for each request, and take any number at a time."""

    def __init__(self, bench, milliseconds):
        self.bench, self.ports = bench, free_ports(3)
        binds = "".join(f"    bind 127.0.0.1:{port}\n" for port in self.ports)
        script = bench.file("wait.lua", WAIT.format(milliseconds=milliseconds))
        config = bench.file("slow-nodes.cfg", SLOW.format(binds=binds, script=script))
        self.server = bench.start("slow-nodes", ["haproxy", "-db", "-f", config], self.ports[0])


def pending(proxy):
    """The pending writes of each node."""
    status, body = ask(proxy.api, "GET", "/queues", tls=proxy.tls)
    if status != 200:
        raise SystemExit(f"bench: GET /queues says {status}: {body[:300]!r}")
    return {queue["node"]: queue["pending"] for queue in json.loads(body)["data"]["results"]}


def wait_drained(proxy, nodes):
    """Waits until these nodes have everything."""
    done = lambda: not any(count for name, count in pending(proxy).items() if name in nodes)
    wait_until("the queues to empty", done, DRAIN_LIMIT)


def drained(proxy):
    """Waits until all nodes have everything, so that the next contender has the machine; how long that took."""
    start = time.monotonic()
    wait_drained(proxy, pending(proxy))
    return {"drain": time.monotonic() - start}


def set_maintenance(proxy, node, on):
    """Takes a node out, or back in."""
    target, change = f"/nodes/{node.replace(':', '/')}", json.dumps({"maintenance": on})
    status, body = ask(proxy.api, "PUT", target, change, tls=proxy.tls)
    if status not in (200, 201, 202):
        raise SystemExit(f"bench: changing a node says {status}: {body[:300]!r}")
