"""Measures the daemons against their peers in one run. Called by scripts/bench."""

import argparse
import datetime
import functools
import os
import re
import shutil
import signal
import subprocess
import sys

import machine
import report
from cases import cluster_node, gone_runner, keyrouter, reception_agent, spawn_proxy, standby_runner
from servers import Bench

DAEMONS = {
    "spawn-proxy": spawn_proxy,
    "keyrouter": keyrouter,
    "gone-runner": gone_runner,
    "reception-agent": reception_agent,
    "cluster-node": cluster_node,
    "standby-runner": standby_runner,
}


def names():
    """What --only takes: a daemon for all its cases, or a case."""
    return [name for daemon, module in DAEMONS.items() for name in (daemon, *module.CASES)]


def arguments():
    """The parsed arguments, with the cases by daemon."""
    parser = argparse.ArgumentParser(prog="scripts/bench")
    parser.add_argument("--rounds", type=int, default=5, help="rounds over all contenders (5)")
    parser.add_argument("--seconds", type=int, default=5, help="seconds per contender and round (5)")
    parser.add_argument("--only", default=",".join(DAEMONS), help="some of: " + ", ".join(names()))
    parser.add_argument("--save", action="store_true", help="write the report into the docs too")
    for hidden in ("--binaries", "--work", "--report"):
        parser.add_argument(hidden, required=True, help=argparse.SUPPRESS)
    asked = parser.parse_args()
    only = asked.only.split(",")
    if unknown := set(only) - set(names()):
        parser.error(f"no such case: {', '.join(sorted(unknown))}")
    asked.cases = {}
    for daemon, module in DAEMONS.items():
        some = [case for case in module.CASES if case in only or daemon in only]
        if some:
            asked.cases[daemon] = some
        if asked.save and some and len(some) < len(module.CASES):
            parser.error(f"--save keeps a daemon's section whole: measure all cases of {daemon}")
    return asked


def version(*command):
    """A program's name and version."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    found = re.search(r"\d+\.\d\S*", done.stdout or done.stderr)
    return f"{command[0]} {found[0] if found else 'of an unknown version'}"


@functools.cache
def commit():
    """The commit that is measured, from before the first saved section has changed the tree."""
    command = ["git", "describe", "--always", "--exclude=*", "--dirty= with changes"]
    done = subprocess.run(command, capture_output=True, text=True, check=False) if shutil.which("git") else None
    return f"commit {done.stdout.strip()}" if done and done.returncode == 0 else "an unknown commit"


def facts(asked, folder, module):
    """The lines that stand above a daemon's tables."""
    date = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d")
    disk = f"{machine.file_system(folder)} (syncs 4 KiB in {machine.fsync_p50(folder):.2f} ms)"
    peers = ", ".join(version(*command) for command in module.PEERS) or "none"
    return f"{date}, {commit()}, {asked.rounds} rounds of {asked.seconds} s. {machine.facts()}, {disk}. Peers: {peers}."


def measure(asked, folder):
    """Runs the cases asked for. Prints and saves each daemon's section at once, so that a later failure keeps it."""
    for daemon, some in asked.cases.items():
        module = DAEMONS[daemon]
        known = facts(asked, folder, module)
        with Bench(folder, asked.binaries) as bench:
            parts = [module.CASES[case](bench, asked.rounds, asked.seconds) for case in some]
        section = report.section(daemon, known, parts)
        print(section, flush=True)
        if asked.save:
            report.save(asked.report, {daemon: section}, list(DAEMONS))
            print(f"bench: saved in {asked.report}", file=sys.stderr)


def main():
    """Measures, prints the results, and saves them with --save."""
    asked = arguments()
    # SIGTERM must also stop the servers that were started.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    folder = os.path.join(os.path.abspath(asked.work), str(os.getpid()))
    os.makedirs(folder)
    try:
        measure(asked, folder)
    except BaseException:
        print(f"bench: logs and configurations are kept in {folder}", file=sys.stderr)
        raise
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
