"""cluster-node: messages between applications of three nodes, and how soon another one notices that a node is gone."""

import json
import os
import re
import shutil
import signal
import statistics
import subprocess
import time
import urllib.request

from contest import note
from servers import free_ports, spawn, wait_until
from tables import table

PEERS = [("serf", "version")] if shutil.which("serf") else []
NODES = 3
# The size of a message, and the number of messages per second of measuring time.
SIZES = {64: 200_000, 1024: 60_000}
# How applications receive messages: one by one, or in batches.
OURS = ("nodes", "batches")
# Messages per second when measuring latency.
PACE = 1000


def cluster(bench, name, *flags):
    """Three nodes that have joined; gives their processes, APIs and endpoints for applications."""
    ports = free_ports(2 * NODES)
    links, apis = ports[:NODES], ports[NODES:]
    secret = bench.file(f"{name}-secret", "a secret for a bench of this cluster\n")
    os.chmod(secret, 0o600)
    nodes, apps = [], [f"ipc://{bench.folder}/{name}-{at}.sock" for at in range(NODES)]
    for at in range(NODES):
        command = ["cluster-node", "--name", f"n{at}", "--listen", f"tcp://127.0.0.1:{links[at]}"]
        command += ["--secret-file", secret, "--api", f"127.0.0.1:{apis[at]}", "--app", apps[at], *flags]
        for other in range(NODES):
            if other != at:
                command += ["--peer", f"n{other}=tcp://127.0.0.1:{links[other]}"]
        nodes.append(spawn(bench, f"{name}-n{at}", command))
    for at in range(NODES):
        wait_until(f"n{at} to see all others", lambda at=at: all(online(apis[at], f"n{at}")), 30)
    return nodes, apis, apps


def online(api, name):
    """For each peer, whether it is online."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{api}/api/v1/cluster/{name}", timeout=5) as answer:
            nodes = json.load(answer)["data"]["nodes"]
    except OSError:
        return [False]
    return [node["status"] == "Online" for node in nodes.values()]


def sent(bench, way, size, count, pace, apps=()):
    """One run of `app-rate`: messages a second, missing ones, and the 50th and 99th percentile of the latency in us."""
    example = bench.example("cluster-node", "app-rate")
    command = [example, way, str(size), str(count), str(pace), *apps]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=300)
    return [float(word) for word in done.stdout.split()]


def in_turns(bench, ways, rounds, size, count, pace, apps):
    """The runs of each variant, after a warm-up."""
    runs = {way: [] for way in ways}
    for number in range(rounds + 1):
        for way in ways:
            run = sent(bench, way, size, count, pace, apps if way in OURS else ())
            if number > 0:
                runs[way].append(run)
                note(f"round {number}: {size} B, {way}: {run[0]:,.0f}/s, {run[1]:.0f} missing, {run[2]:.0f} us")
    return runs


def broadcasts(bench, rounds, seconds):
    """Flat out from one application to two others, through the nodes and through bare relays."""
    _, _, apps = cluster(bench, "rate")
    lines = []
    for size, each in SIZES.items():
        count = each * seconds
        runs = in_turns(bench, (*OURS, "relay", "pub-sub"), rounds, size, count, 0, apps)
        rate = {way: statistics.median(run[0] for run in some) for way, some in runs.items()}
        missing = {way: sum(run[1] for run in some) / (2 * count * rounds) for way, some in runs.items()}
        line = [f"{size:,} B", f"{rate['relay']:,.0f}"]
        for way in OURS:
            ratio = statistics.median(ours[0] / bare[0] for ours, bare in zip(runs[way], runs["relay"]))
            line += [f"{rate[way]:,.0f}", f"{ratio:.2f}", f"{missing[way]:.0%}"]
        lines.append([*line, f"{rate['pub-sub']:,.0f}", f"{missing['pub-sub']:.0%}"])
    heads = ["messages/s to each", "bare relay", "each by itself", "ratio", "missing", "in batches", "ratio", "missing", "PUB/SUB", "missing"]
    return (
        "### Messages from one application to two others\n\nThrough the `--app` sockets of three nodes, received each by itself or in batches (`hello CREDIT batches`)."
        " The bare relay takes the same hops (ipc, CURVE over tcp, ipc) with libzmq alone and acknowledges nothing. PUB/SUB is one unencrypted hop that drops what does not fit.\n\n"
        + table(heads, lines)
    )


def latency(bench, rounds, seconds):
    """The latency of a message at a low rate."""
    _, _, apps = cluster(bench, "latency")
    runs = in_turns(bench, ("nodes", "relay", "dealer-router"), rounds, 64, PACE * seconds, PACE, apps)
    names = {"nodes": "cluster-node", "relay": "bare relay, the same hops", "dealer-router": "DEALER/ROUTER, one hop in the open"}
    lines = [[name, *[f"{statistics.median(run[at] for run in runs[way]):.0f}" for at in (2, 3)]] for way, name in names.items()]
    return f"### Time on the way, {PACE:,} messages a second of 64 B\n\n" + table(["us", "p50", "p99"], lines)


def ours_gone(bench, name, how):
    """Milliseconds until the events of another node tell that one has left."""
    nodes, apis, _ = cluster(bench, name)
    stream = urllib.request.urlopen(f"http://127.0.0.1:{apis[0]}/api/v1/cluster/n0/events", timeout=60)
    stream.readline()
    begin = time.monotonic()
    nodes[2].process.send_signal(how)
    while not stream.readline().startswith(b"event: leave"):
        pass
    took = (time.monotonic() - begin) * 1000
    stream.close()
    end(bench, nodes)
    return took


def serf_gone(bench, name, how):
    """The same for three serf agents, with its settings for a local network."""
    ports = free_ports(2 * NODES)
    agents = []
    for at in range(NODES):
        command = ["serf", "agent", f"-node=n{at}", f"-bind=127.0.0.1:{ports[at]}", f"-rpc-addr=127.0.0.1:{ports[NODES + at]}"]
        agents.append(spawn(bench, f"{name}-n{at}", [*command, *([f"-retry-join=127.0.0.1:{ports[0]}", "-retry-interval=1s"] if at else [])]))

    def told(what):
        with open(agents[0].log, encoding="utf-8", errors="replace") as log:
            return re.search(f"{what}: n2", log.read()) is not None

    wait_until("serf's agents to join", lambda: told("EventMemberJoin"), 30)
    # Gossip spreads in rounds: the agents know each other after a few.
    time.sleep(3)
    begin = time.monotonic()
    agents[2].process.send_signal(how)
    wait_until("serf to notice", lambda: told("EventMemberFailed"), 60)
    took = (time.monotonic() - begin) * 1000
    end(bench, agents)
    return took


def end(bench, processes):
    """Ends these before the others."""
    for process in processes:
        process.stop()
        bench.started.remove(process)


def deaths(bench, rounds, _seconds):
    """How long the others take to report a killed or frozen node."""
    contenders = {"cluster-node": ours_gone}
    if shutil.which("serf"):
        contenders["serf"] = serf_gone
    else:
        note("there is no serf here to compare with")
    lines = []
    for how in (signal.SIGKILL, signal.SIGSTOP):
        for who, gone in contenders.items():
            gaps = [gone(bench, f"{who}-{how.name}-{number}", how) for number in range(rounds)]
            note(f"{who}, {how.name}: {', '.join(f'{gap:.0f}' for gap in gaps)} ms")
            lines.append([f"{who}, {how.name}", *[f"{value:,.0f}" for value in (min(gaps), statistics.median(gaps), max(gaps))]])
    return (
        "### A node that is gone\n\nMilliseconds from the signal until another node reports it, with default settings.\n\n"
        + table(["", "least", "median", "most"], lines)
    )


CASES = {"broadcasts": broadcasts, "latency": latency, "deaths": deaths}
