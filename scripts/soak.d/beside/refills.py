"""Faults at each step of a refill."""

import contextlib
import shutil
from collections.abc import Callable

from group import address, data
from scene import LogTail, Scene
from testbed.machine import Machine

# Who shows each step, and by which words. Nothing is logged while the files move, but the target's record says so.
STEPS = {
    "the decision": ("proxy", "refilling the node"),
    "the first pass": ("target", "fetching a copy"),
    "the clone's start": ("proxy", "clone started"),
    "the source's stop": ("source", "the service has stopped in order"),
    "the clone's end": ("proxy", "clone finished"),
    "the source's start": ("source", "the service has been started"),
    "the move of the files": ("record", "moving"),
    "the end of the move": ("target", "the directory has been refilled"),
    "the target's start": ("target", "the service has been started"),
}


def refill_until(scene: Scene, step: str) -> dict[str, Machine]:
    """Causes a refill, and returns its "proxy", "source" and "target" as soon as it has reached the step."""
    group = scene.group
    proxy, target = group.leader(), scene.node(scene.random.choice(["primary", "follower"]))
    group.machines.kill(target)
    if scene.random.random() < 0.3:
        shutil.rmtree(data(target))
        data(target).mkdir()
    logs = {proxy: LogTail(proxy, "proxy")} | {node: LogTail(node, "wrapper") for node in group.nodes}
    target.revive()

    def until(has_happened: Callable[[], object], what: str) -> None:
        group.wait(lambda: None if has_happened() else f"the refill of {target.name} has not reached {what}", every=0.001)

    until(lambda: logs[proxy].line_with("refilling the node"), "its beginning")
    decision = logs[proxy].line_with("refilling the node") or ""
    source = next(node for node in group.nodes if f"from={address(node)}" in decision)
    parts = {"proxy": proxy, "source": source, "target": target}

    witness, words = STEPS[step]
    if witness == "record":
        # On a busy machine, the move can pass between two looks.
        until(lambda: words in record_of(target) or logs[target].line_with("has been refilled"), step)
        group.run.counts["moves of files hit" if words in record_of(target) else "moves of files missed"] += 1
    else:
        until(lambda: logs[parts[witness]].line_with(words), step)
    return parts


def record_of(node: Machine) -> str:
    with contextlib.suppress(FileNotFoundError):
        return (data(node) / ".spawn" / "record").read_text().lower()
    return ""


def kill_at(step: str, part: str, scene: Scene) -> None:
    scene.group.machines.kill(refill_until(scene, step)[part])
    scene.linger(0, 1)


def cut_all_power_at(step: str, scene: Scene) -> None:
    refill_until(scene, step)
    scene.group.machines.cut_power(*scene.group.nodes, *scene.group.proxies)


def cut_link_at(step: str, part: str, scene: Scene) -> None:
    refill_until(scene, step)[part].kill("relay")
    scene.linger(0, 2)


def stall_link_at(step: str, part: str, scene: Scene) -> None:
    refill_until(scene, step)[part].freeze("relay")
    scene.linger(1, 15)


def fill_disk_at(step: str, part: str, scene: Scene) -> None:
    node = refill_until(scene, step)[part]
    scene.group.filled = node
    scene.group.machines.disks[node].fill()
    scene.linger(2, 4)
