"""Kills and partitions among three proxies, three Redis and three nodes under load. Called by scripts/soak --proxies.

After each fault the clients pause, and what they were told is compared with what the nodes have.
"""

import argparse
import contextlib
import itertools
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

from cluster import CHECK_EVERY, CHECK_TIMEOUT, TAKEOVER, Cluster
from faults import WAYS, Fault, schedule
from history import History, longest_pause
from load import Load, Request
from testbed import namespaces
from testbed.network import Host
from testbed.soak import Run, parse
from testbed.waiting import PATIENCE, Stuck


@dataclass
class Delays:
    """Seconds that are not the proxies' fault."""

    # From the first to the last moment at which Redis's master was missing, lacked a replica, or changed.
    sentinel: float = 0
    # The longest time for which the machine did not run the soak itself.
    stall: float = 0


@contextlib.contextmanager
def measured_delays(cluster: Cluster) -> Iterator[Delays]:
    delays, done = Delays(), threading.Event()

    def watch() -> None:
        last, master, first_trouble = time.monotonic(), cluster.master(), None
        while not done.wait(0.1):
            delays.stall = max(delays.stall, time.monotonic() - last - 0.1)
            # Sentinel may complete a failover although the old master is back.
            before, master = master, cluster.master()
            if master is not before or master is cluster.isolated or cluster.replicas(master) == 0:
                first_trouble = first_trouble or last
                delays.sentinel = time.monotonic() - first_trouble
            last = time.monotonic()

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield delays
    finally:
        done.set()
        thread.join()


def unserved(requests: list[Request], proxies: list[Host], since: float, reads: bool) -> str | None:
    """Names a proxy that has answered no write, or no read, which began after `since`."""
    good = {(r.proxy, bool(r.value)) for r in list(requests) if r.began > since and r.status == 200}
    for proxy, write in itertools.product(proxies, (True, False) if reads else (True,)):
        if (proxy, write) not in good:
            last = next((r for r in reversed(requests) if r.proxy is proxy and bool(r.value) == write), None)
            return f"{proxy.name} serves no {'writes' if write else 'reads'}: {last} got {last and last.body}"
    return None


class Soak:
    def __init__(self, run: Run, cluster: Cluster, slack: float, mode: str) -> None:
        self.run, self.cluster, self.slack = run, cluster, slack
        self.load, self.history = Load(cluster.proxies, run.seed), History(allows_202=mode == "broadcast")

    def suffer(self, fault: Fault) -> None:
        cluster = self.cluster
        with self.load.running() as requests, measured_delays(cluster) as delays:
            cluster.wait(lambda: unserved(requests, cluster.proxies, 0, reads=True))
            victim, spared = fault.strike(cluster)
            struck = time.monotonic()
            print(f"({victim.name}{', briefly' if fault.brief else ''})", end=" ", flush=True)
            if not fault.brief:
                cluster.wait(lambda: unserved(requests, spared, struck, reads=False))
            time.sleep(fault.seconds)
            cluster.restore()
            restored = time.monotonic()
            cluster.wait(lambda: cluster.redis_trouble() or cluster.proxy_trouble())
            cluster.wait(lambda: unserved(requests, cluster.proxies, restored, reads=True))
        pause = max(longest_pause(requests, proxy, struck) for proxy in spared)
        print(f"for {restored - struck:.1f} s: writes paused for {pause:.1f} s, Sentinel took {delays.sentinel:.1f} s")
        self.run.pauses[fault.kind].append(pause - delays.sentinel)
        allowed = TAKEOVER + delays.sentinel + fault.needs_health_check * (CHECK_EVERY + CHECK_TIMEOUT)
        if pause > allowed + self.slack + delays.stall:
            self.run.report([("writes resumed late", f"after {pause:.1f} s instead of {allowed:.1f} s")])
        self.check(requests)

    def check(self, requests: list[Request]) -> None:
        """Judges the requests by the nodes' data, and repairs the nodes that the proxies took out."""
        cluster = self.cluster
        cluster.wait(cluster.node_trouble)
        out = {node: queue.get("sync") for node, queue in cluster.queues().items() if queue["state"] == "out-of-sync"}
        if len(out) == len(cluster.nodes):
            raise Stuck(f"every node is out of sync: {list(out.values())}")
        known = len(self.history.positions)
        orders = {node: cluster.data_of(node, f"/order?{known}") for node in cluster.nodes if node not in out}
        reference = max(orders, key=lambda node: list(orders.values()).count(orders[node]))
        self.history.extend(orders[reference])
        self.run.report(list(self.history.violations(requests)))
        for request in requests:
            self.run.counts[f"{'writes' if request.value else 'reads'} {request.status or 'unanswered'}"] += 1
        for node, order in orders.items():
            if order != orders[reference]:
                pairs = enumerate(itertools.zip_longest(order, orders[reference]), known + 1)
                number, (own, other) = next(pair for pair in pairs if pair[1][0] != pair[1][1])
                raise Stuck(f"{node.name} serves clients, but its write {number} is {own}, and {other} at {reference.name}")
            if (keys := cluster.data_of(node, "/keys")) != self.history.keys:
                late = sorted(set(keys.values()) - set(self.history.keys.values()))
                self.run.report([("served by a node that differs", f"{node.name} is in service, and got {late} again after newer writes")])
        for node, why in out.items():
            print(f"    {node.name} is out of sync, and is cloned: {why}")
            self.run.counts["nodes cloned"] += 1
            cluster.clone(reference, node)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/soak --proxies", description=__doc__)
    parser.add_argument("--mode", choices=["primary", "broadcast"], default="primary")
    parser.add_argument("--slack", type=float, default=1, metavar="SECONDS", help="how late writes may resume (1)")
    return parse(parser, "spawn-proxy", [f"{role} {way}" for role, ways in WAYS.items() for way in ways])


def main() -> int:
    options = arguments()
    if lack := namespaces.enter():
        print(f"FAILED: the soak of several proxies needs network namespaces, and cannot make them here: {lack}")
        return 1
    run = Run(options.bin / "spawn-proxy", options.seed)
    print(f"seed {options.seed}, {options.faults} faults, {options.mode} mode, logs in {run.logs}")
    cluster = Cluster(run.data, run.logs)
    soak = Soak(run, cluster, options.slack * PATIENCE, options.mode)
    try:
        cluster.start(run.program, options.mode)
        for number, fault in enumerate(itertools.islice(schedule(options.seed, options.only), options.faults), 1):
            print(time.strftime("%H:%M:%S", time.gmtime()), f"{number:3}", fault.kind, end=" ", flush=True)
            soak.suffer(fault)
    except Stuck as why:
        print()
        run.report([("cannot go on", str(why))])
    return run.finish("pause of writes, less Sentinel")


if __name__ == "__main__":
    sys.exit(main())
