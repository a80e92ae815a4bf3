"""Kills, broken links, full disks and power cuts among proxies and wrapped nodes under load. Called by scripts/soak --beside.

After each fault, all nodes must return without a command. The clients then pause, and what they were told is compared with the copies.

Only a node that has responded with 500 while its disk was full may need a command: the soak then runs `node replace`.
"""

import argparse
import itertools
import random
import sys
import time

from group import Group
from history import History, longest_pause
from load import CLIENTS, Load
from machines import Machines
from scene import LogTail, Scene
from schedule import FAULTS, Fault, rounds
from testbed import namespaces
from testbed.soak import Run, parse
from testbed.waiting import Stuck

# After a longer pause of writes, the slowest requests are shown.
LONG_PAUSE_SECONDS = 5


class Soak:
    """One group, from its start until the layout changes or a promise is broken."""

    def __init__(self, run: Run, group: Group, rng: random.Random) -> None:
        self.run, self.group, self.history = run, group, History()
        self.load = Load(group, run.seed)
        self.scene = Scene(group, self.load, rng)

    def suffer(self, fault: Fault) -> None:
        group = self.group
        logs = [LogTail(proxy, "proxy") for proxy in group.proxies]
        with self.load.running():
            self.scene.until_served()
            self.scene.linger(0.1, 0.4)
            struck = time.monotonic()
            fault.strike(self.scene)
            group.machines.mend()
            if group.filled:
                self.scene.replace_if_it_has_failed_writes(group.filled)
            self.scene.until_whole()
        group.wait(lambda: group.difference() or group.trouble())
        group.filled = None

        requests = self.load.requests
        pause = longest_pause(requests, struck)
        print(f"- writes paused for {pause:.1f} s, all copies are equal after {time.monotonic() - struck:.1f} s")
        if pause > LONG_PAUSE_SECONDS:
            slowest = sorted(requests, key=lambda request: request.began - request.ended)[:CLIENTS]
            print(*(f"    waited: {request}" for request in slowest), sep="\n")
        self.run.pauses[fault.layout.name].append(pause)
        for request in requests:
            self.run.counts[f"{'writes' if request.text else 'reads'} {request.status or 'unanswered'}"] += 1

        self.run.report(self.history.violations(requests, group.rows(group.nodes[0]) or []))
        if fault.spares_copies:
            self.run.report(("needless refill", line) for log in logs if (line := log.line_with("refilling the node")))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/soak --beside", description=__doc__)
    parser.add_argument("--once", action="store_true", help="end when each kind of fault has struck once")
    parser.add_argument("--keep-going", action="store_true", help="after a broken promise, go on with a new group")
    parser.add_argument("--without-sync", action="store_true", help="the control: wrappers do not sync, so power cuts must lose writes")
    return parse(parser, "spawn-proxy", [fault.kind for fault in FAULTS])


def main() -> int:
    options = arguments()
    if lack := namespaces.enter("test -w /dev/loop-control", real_root=True):
        print(f"FAILED: the soak of wrappers needs root, namespaces and loop devices, and lacks them here: {lack}")
        return 1
    run = Run(options.bin / "spawn-proxy", options.seed)
    print(f"seed {options.seed}, logs in {run.logs}")
    machines, rng = Machines(run), random.Random(options.seed)
    wrapper_flags = ["--service-syncs"] if options.without_sync else []
    faults = itertools.chain.from_iterable(itertools.islice(rounds(options.seed, options.only), 1 if options.once else None))

    soak: Soak | None = None
    for number, fault in enumerate(itertools.islice(faults, options.faults), 1):
        print(time.strftime("%H:%M:%S", time.gmtime()), f"{number:3}", fault.kind, end=" ", flush=True)
        known_violations = run.violations.total()
        try:
            if soak is None or soak.group.layout is not fault.layout or fault.layout.begins_bare:
                soak = Soak(run, Group(run, machines, fault.layout, wrapper_flags), rng)
                soak.group.start()
            soak.suffer(fault)
        except Stuck as why:
            print()
            run.report([("cannot go on", str(why))])

        if soak and run.violations.total() > known_violations:
            print(soak.group.command("status").stdout)
            soak = None
            if not options.keep_going:
                break
    return run.finish("pause of writes")


if __name__ == "__main__":
    sys.exit(main())
