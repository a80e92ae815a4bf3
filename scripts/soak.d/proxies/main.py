"""Kills and partitions among three proxies, three Redis and three nodes under load. Called by scripts/soak --proxies.

After each fault the clients pause, and what they were told is compared with what the nodes have.
"""

import argparse
import contextlib
import itertools
import os
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster import CHECK_EVERY, CHECK_TIMEOUT, TAKEOVER, Cluster, Stuck
from faults import WAYS, Fault, schedule
from history import History, longest_pause
from load import Load, Request
from network import Host

# The end of the first process in a namespace of processes ends all others, so nothing is left behind.
UNSHARE = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
PROBE = "ip link add name a type veth peer name b && ip rule add to 10.0.0.1 blackhole && echo 1 >/proc/sys/net/ipv4/ip_forward"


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
    """Names a proxy that has answered no write, or no read without a mark, which began after `since`."""
    good = {(r.proxy, bool(r.value)) for r in list(requests) if r.began > since and r.status == 200 and not r.marked_stale}
    for proxy, write in itertools.product(proxies, (True, False) if reads else (True,)):
        if (proxy, write) not in good:
            last = next((r for r in reversed(requests) if r.proxy is proxy and bool(r.value) == write), None)
            return f"{proxy.name} serves no {'writes' if write else 'fresh reads'}: {last} got {last and last.body}"
    return None


class Soak:
    def __init__(self, cluster: Cluster, seed: int, slack: float) -> None:
        self.cluster, self.slack = cluster, slack
        self.load, self.history = Load(cluster.proxies, seed), History()
        self.violations: Counter[str] = Counter()
        self.counts: Counter[str] = Counter()
        # For each kind of fault: the pauses of writes, less Sentinel's time.
        self.pauses: defaultdict[str, list[float]] = defaultdict(list)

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
            cluster.mend()
            mended = time.monotonic()
            cluster.wait(lambda: cluster.redis_trouble() or cluster.proxy_trouble())
            cluster.wait(lambda: unserved(requests, cluster.proxies, mended, reads=True))
        pause = max(longest_pause(requests, proxy, struck) for proxy in spared)
        print(f"for {mended - struck:.1f} s: writes paused for {pause:.1f} s, Sentinel took {delays.sentinel:.1f} s")
        self.pauses[fault.kind].append(pause - delays.sentinel)
        allowed = TAKEOVER + delays.sentinel + fault.needs_health_check * (CHECK_EVERY + CHECK_TIMEOUT)
        if pause > allowed + self.slack + delays.stall:
            self.report([("writes resumed late", f"after {pause:.1f} s instead of {allowed:.1f} s")])
        self.check(requests)

    def check(self, requests: list[Request]) -> None:
        """Judges the requests by the nodes' data, and repairs the nodes that the proxies took out."""
        cluster = self.cluster
        cluster.wait(cluster.node_trouble)
        out = {node: queue.get("sync") for node, queue in cluster.queues().items() if queue["state"] == "out-of-sync"}
        known = len(self.history.positions)
        orders = {node: cluster.data_of(node, f"/order?{known}") for node in cluster.nodes if node not in out}
        reference = max(orders, key=lambda node: list(orders.values()).count(orders[node]))
        self.history.extend(orders[reference])
        self.report(list(self.history.violations(requests)))
        for request in requests:
            marked = " marked stale" if request.marked_stale else ""
            self.counts[f"{'writes' if request.value else 'reads'} {request.status or 'unanswered'}{marked}"] += 1
        for node, order in orders.items():
            if order != orders[reference]:
                pairs = enumerate(itertools.zip_longest(order, orders[reference]), known + 1)
                number, (own, other) = next(pair for pair in pairs if pair[1][0] != pair[1][1])
                raise Stuck(f"{node.name} serves clients, but its write {number} is {own}, and {other} at {reference.name}")
            if (keys := cluster.data_of(node, "/keys")) != self.history.keys:
                late = sorted(set(keys.values()) - set(self.history.keys.values()))
                self.report([("served by a node that differs", f"{node.name} is in service, and got {late} again after newer writes")])
        for node, why in out.items():
            print(f"    {node.name} is out of sync, and is cloned: {why}")
            self.counts["nodes cloned"] += 1
            cluster.clone(reference, node)

    def report(self, violations: list[tuple[str, str]]) -> None:
        for kind, count in Counter(kind for kind, _ in violations).items():
            self.violations[kind] += count
            print(f"    VIOLATION, {kind} ({count}): {next(text for other, text in violations if other == kind)}")

    def summary(self) -> None:
        print(f"\n{'pause of writes, less Sentinel':32}{'faults':>7}{'median':>9}{'longest':>9}")
        for kind, pauses in sorted(self.pauses.items()):
            print(f"{kind:32}{len(pauses):7}{statistics.median(pauses):7.1f} s{max(pauses):7.1f} s")
        print(", ".join(f"{what}: {count}" for what, count in sorted(self.counts.items())))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/soak --proxies", description=__doc__)
    parser.add_argument("--faults", type=int, default=200, help="how many (200)")
    parser.add_argument("--seed", type=int, default=os.environ.get("SEED") or random.randrange(10**6))
    parser.add_argument("--only", default="", metavar="TEXT", help="only faults whose name contains this, such as 'leader cut'")
    parser.add_argument("--mode", choices=["broadcast", "primary"], default="broadcast")
    parser.add_argument("--slack", type=float, default=1, metavar="SECONDS", help="how late writes may resume (1)")
    parser.add_argument("--bin", type=Path, default=os.environ.get("MUSTER_BIN"), metavar="DIR", help="where spawn-proxy is (MUSTER_BIN)")
    options = parser.parse_args()
    if options.bin is None or not os.access(options.bin / "spawn-proxy", os.X_OK):
        parser.error(f"there is no program spawn-proxy in {options.bin}")
    if options.faults < 1:
        parser.error("--faults must be at least 1")
    if not any(options.only in f"{role} {way}" for role, ways in WAYS.items() for way in ways):
        parser.error(f"no fault's name contains '{options.only}'")
    return options


def enter_namespaces() -> int:
    """Runs this program again as the first process of new namespaces, where they can be made."""
    unshare = UNSHARE if os.geteuid() == 0 else [*UNSHARE, "--map-root-user"]
    probe = subprocess.run(["env", *unshare, "sh", "-c", PROBE], capture_output=True, text=True, check=False)
    if probe.returncode != 0:
        print(f"SKIPPED: the soak of several proxies needs network namespaces, and cannot make them here: {probe.stderr.strip()}")
        return 0
    # unshare ignores SIGTERM. On an exception, `run` kills it.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    return subprocess.run([*unshare, sys.executable, "-u", __file__, "--inside", *sys.argv[1:]], check=False).returncode


def main() -> int:
    if sys.argv[1:2] != ["--inside"]:
        arguments()
        return enter_namespaces()
    del sys.argv[1]
    options, started = arguments(), time.monotonic()
    patience = float(os.environ.get("TEST_PATIENCE", "1"))
    logs = Path(tempfile.mkdtemp(prefix="muster-soak-"))
    print(f"seed {options.seed}, {options.faults} faults, {options.mode} mode, logs in {logs}")
    # In memory, so that a busy disk is no further fault. A kill loses nothing that was written, with or without a disk.
    data = logs / "data"
    data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", str(data)], check=True)
    # A build must not replace the program between a kill and the restart.
    program = Path(shutil.copy(options.bin / "spawn-proxy", data))
    cluster = Cluster(data, logs, patience)
    soak = Soak(cluster, options.seed, options.slack * patience)
    try:
        cluster.start(program, options.mode)
        for number, fault in enumerate(itertools.islice(schedule(options.seed, options.only), options.faults), 1):
            print(time.strftime("%H:%M:%S", time.gmtime()), f"{number:3}", fault.kind, end=" ", flush=True)
            soak.suffer(fault)
    except Stuck as why:
        print()
        soak.report([("cannot go on", str(why))])
    soak.summary()
    faults = sum(map(len, soak.pauses.values()))
    verdict = f"FAILED with {dict(soak.violations)}; see {logs}" if soak.violations else "passed"
    print(f"{faults} faults in {time.monotonic() - started:.0f} s, seed {options.seed}: {verdict}")
    if not soak.violations and not os.environ.get("KEEP_TEMP"):
        subprocess.run(["umount", "--lazy", str(data)], check=True)
        shutil.rmtree(logs)
    return 1 if soak.violations else 0


if __name__ == "__main__":
    sys.exit(main())
