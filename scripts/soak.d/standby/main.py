"""Losses of one machine among three standby-runners under load. Called by scripts/soak --standby.

A fault strikes when `status` exits with 0. After a series of one or more, the clients pause.
What they were told is compared with the service's data, and the copies with each other.
"""

import argparse
import contextlib
import itertools
import sys
import time
from pathlib import Path

import disks
import gauges
import history
from cluster import Cluster
from faults import HINDERING_STARTS, KINDS, POWER_CUTS, Fault
from load import Connection, Load, Request, longest_pause, unserved, writes
from schedule import in_series, rolling_upgrade, schedule
from service import LEDGERS, UNSYNCED
from testbed import namespaces
from testbed.group import FUSE_PROBE, PUBLIC, SERVICE
from testbed.machine import Machine
from testbed.soak import Run, clock, parse
from testbed.waiting import Stuck, wait


class Soak:
    def __init__(self, run: Run, cluster: Cluster) -> None:
        self.run, self.cluster = run, cluster
        self.port = PUBLIC if cluster.gated else SERVICE
        self.load = Load(cluster.machines, self.port, run.seed)
        self.ledgers: dict[str, list[int]] = {name: [] for name in LEDGERS}
        self.fault_numbers = itertools.count(1)

    def await_writes(self, requests: list[Request], machines: list[Machine]) -> None:
        since, doors = time.monotonic(), self.cluster.doors(machines)
        self.cluster.wait(lambda: next(filter(None, (unserved(writes(requests), door, since) for door in doors)), None))

    def suffer_series(self, series: list[Fault]) -> None:
        cluster = self.cluster
        power_back = None
        cluster.write_back()

        with self.load.running() as requests:
            self.await_writes(requests, cluster.machines)
            cluster.settle()

            for fault in series:
                done = self.suffer(fault, requests, is_first=fault is series[0], is_last=fault is series[-1])
                if fault.kind in POWER_CUTS:
                    power_back = done

        self.run.counts["faults at the first green `status`"] += len(series) - 1
        self.check_ledgers(requests, power_back)
        self.check_copies()
        self.run.report(gauges.taken_for_damage(cluster))

    def suffer(self, fault: Fault, requests: list[Request], is_first: bool, is_last: bool) -> float:
        """Strikes at once, and returns as soon as `status` exits with 0 again. The result is when the strike was complete."""
        cluster = self.cluster
        print(f"{next(self.fault_numbers):3}{' ' if is_first else '+'}{fault.kind}", end=" ", flush=True)

        struck = time.monotonic()
        whom, spared = fault.strike(cluster, requests)
        done = time.monotonic()
        print(f"({whom}, {clock(struck)})", end=" ", flush=True)

        if spared:
            self.await_writes(requests, spared)
        cluster.linger(fault.rng.uniform(0, 0.5))

        restored = time.monotonic()
        cluster.restore()
        print(f"for {restored - struck:.1f} s:", end=" ", flush=True)

        # Within a series, nothing but `status` may hold the next fault back.
        if is_last:
            self.await_writes(requests, cluster.machines)
        if fault.kind in HINDERING_STARTS:
            cluster.drill_if_advised()
        cluster.settle()

        pause = max(longest_pause(writes(requests), door, struck) for door in cluster.doors(spared or cluster.machines))
        print(f"writes paused for {pause:.1f} s, green after {time.monotonic() - restored:.1f} s")
        self.run.pauses[fault.kind].append(pause)
        return done

    def read_ledgers(self) -> str | None:
        """Replaces `ledgers` by what the service has, or says why it cannot."""
        for machine in self.cluster.group.by_role():
            with contextlib.closing(Connection(machine, self.port)) as connection:
                answers = {name: connection.ask(f"all {name}") for name in LEDGERS}
            if not (errors := {name: answer for name, answer in answers.items() if isinstance(answer, str)}):
                self.ledgers = answers
                return None
        return f"the ledgers cannot be read: {errors}"

    def check_ledgers(self, requests: list[Request], power_back: float | None) -> None:
        earlier = self.ledgers
        self.cluster.wait(self.read_ledgers)
        for name, before in earlier.items():
            own = [request for request in requests if request.ledger == name]
            if power_back and name in UNSYNCED:
                before, own = [], [request for request in own if request.began > power_back]

            violations = list(history.violations(name, before, own, self.ledgers[name]))
            if name in UNSYNCED and self.cluster.failover_keeps == "synced":
                self.run.counts["unsynced writes lost, as that setting allows"] += sum(kind == history.LOST for kind, _ in violations)
            else:
                self.run.report(violations)
        self.run.counts.update(f"{'writes' if r.value else 'reads'} {'served' if r.served else 'failed'}" for r in requests)

    def check_copies(self) -> None:
        try:
            # A write that its client gave up may still be under way.
            wait(lambda: disks.difference(self.cluster.copies()), seconds=2, every=0.2)
        except Stuck as why:
            # On a stalled machine a standby can drop out again, and then it may differ.
            if self.cluster.group.trouble():
                self.cluster.settle()
            if disks.difference(self.cluster.copies()):
                self.run.report([("copies differ", str(why))])


def seconds(text: str) -> float:
    return float(text[:-2]) / 1000 if text.endswith("ms") else float(text.removesuffix("s"))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/soak --standby", description=__doc__)
    parser.add_argument("--expiry", type=seconds, default="2s", help="of the runners' lease (2s)")
    parser.add_argument("--without-gate", action="store_true", help="the control: clients reach the service directly, so it must fail")
    parser.add_argument("--failover-keeps", choices=["all", "synced"], default="all", help="the runners' setting, and so which writes are checked")
    parser.add_argument("--upgrade-from", type=Path, metavar="PROGRAM", help="begin with this older standby-runner, and upgrade it first")
    parser.add_argument("--keep-going", action="store_true", help="do not stop at the first broken promise")
    return parse(parser, "standby-runner", KINDS)


def main() -> int:
    options = arguments()
    if lack := namespaces.enter(f"{FUSE_PROBE} && losetup --find", real_root=True):
        print(f"FAILED: the soak of standby-runner needs root, namespaces, /dev/fuse and loop devices: {lack}")
        return 1
    run = Run(options.bin / "standby-runner", options.seed)
    faults = schedule(options.seed, options.faults, options.only)
    if options.upgrade_from:
        faults = rolling_upgrade(options.seed) + faults
    print(f"seed {options.seed}, {len(faults)} faults, expiry {options.expiry:g} s, logs in {run.logs}")
    first_program = options.upgrade_from.resolve() if options.upgrade_from else run.program
    cluster = Cluster(run, options.expiry, first_program, gated=not options.without_gate, failover_keeps=options.failover_keeps)
    soak = Soak(run, cluster)
    try:
        cluster.start()
        cluster.settle()
        for series in in_series(faults, options.seed):
            soak.suffer_series(series)
            if run.violations and not options.keep_going:
                break
    except Stuck as why:
        print()
        run.report([("cannot go on", str(why))])
    finally:
        cluster.thaw()
    run.counts["refills by the trail"] = cluster.times_logged("has_compared_all=false")
    run.counts["refills that compared everything"] = cluster.times_logged("has_compared_all=true")
    if run.violations:
        cluster.keep_states(run.logs / "states")
    cluster.abort_mounts()
    if options.without_gate:
        lost = run.violations[history.LOST]
        print(f"The control lost {lost} acknowledged writes, {'as it must' if lost else 'so it shows nothing'}.")
    return run.finish("pause of writes")


if __name__ == "__main__":
    sys.exit(main())
