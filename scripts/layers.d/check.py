"""Checks on `cargo metadata` which crate may depend on which, and in their sources that modules form no circles.

Reads the metadata on stdin; exit 1 with every wrong dependency and every circle.

With --self-test, it checks instead that each kind of wrong dependency is caught.
"""

import copy
import json
import sys
from pathlib import Path

import modules

# Dependencies point to a lower layer only.
LAYERS = {
    # Tests of the whole tree, and of no crate: it depends on none, and none on it.
    "system-tests": 0,
    # It depends on nothing, and the messages of any other crate may need it.
    "terminal-text": -1,
    "common": 0,
    "firewall": 0,
    "http1": 0,
    "http-fetch": 0,
    "mmap-watch": 0,
    "proc-info": 0,
    "safe-path": 0,
    "text-file": 0,
    "threads": 0,
    "translate": 0,
    "zmq-link": 1,
    "consul-client": 1,
    "etcd-gateway": 1,
    "redis-link": 1,
    "floating-address": 1,
    "transparent-relay": 1,
    "replication": 1,
    "secret-tls": 1,
    "standby": 1,
    "supervise": 1,
    "daemon": 1,
    "beside": 2,
    "gone": 2,
    "managed-service": 2,
    "mirror": 2,
    "reception": 2,
    "cluster": 2,
    "update-log": 2,
    "runner": 3,
    "standby-backup": 3,
    "service-needs": 4,
    "standby-setup": 5,
}
BINS = 6
# `common` is pure: none of these may be below it, however far.
IO_CRATES = {
    "async-std", "hyper", "hyper-util", "mio", "redis", "reqwest", "rustix", "rustls", "smol",
    "socket2", "tempfile", "tokio", "ureq", "zmq",
}


def layer_of(package):
    """The layer of a package of ours; None for testkit, which stands beside them."""
    if Path(package["manifest_path"]).parts[-3] == "bins":
        return BINS
    return LAYERS.get(package["name"])


def owner_of(package):
    """The daemon that a package belongs to, by its folder; or else `shared` or `testing`."""
    folder = Path(package["manifest_path"]).parts[-3]
    return package["name"] if folder == "bins" else folder


def wrong_dependencies(metadata):
    """One sentence for each dependency that may not be."""
    members = set(metadata["workspace_members"])
    ours = {package["name"]: package for package in metadata["packages"] if package["id"] in members}
    wrong = []
    for name, package in sorted(ours.items()):
        if name != "testkit" and layer_of(package) is None:
            wrong.append(f"{name}: has no layer yet; give it one in scripts/layers.d/check.py")
            continue
        for dependency in package["dependencies"]:
            to = ours.get(dependency["name"]) if dependency.get("path") else None
            if to is not None:
                wrong += wrong_dependency(package, to, dependency["kind"])
    return wrong + impure(metadata, ours)


def wrong_dependency(package, to, kind):
    """What is wrong with this one: a list of none or one."""
    name, other = package["name"], to["name"]
    if other == "testkit":
        if kind == "dev":
            return []
        return [f"{name} -> testkit: testkit is for tests, a dev-dependency only"]
    if name == "testkit":
        return [] if other == "common" else [f"testkit -> {other}: testkit knows no crate but common"]
    layer, below = layer_of(package), layer_of(to)
    if layer == BINS and below == BINS:
        return [f"{name} -> {other}: no daemon's package imports another's"]
    if below is not None and layer <= below:
        return [f"{name} -> {other}: dependencies go down only, from layer {layer} to a lower one, not to {below}"]
    if owner_of(to) not in ("shared", owner_of(package)):
        return [f"{name} -> {other}: that crate belongs to {owner_of(to)}; move it to crates/shared to use it here"]
    return []


def impure(metadata, ours):
    """The I/O crates that `common` reaches by ordinary dependencies."""
    if "common" not in ours or not metadata.get("resolve"):
        return []
    names = {package["id"]: package["name"] for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    todo, seen = [ours["common"]["id"]], set()
    while todo:
        at = todo.pop()
        if at in seen:
            continue
        seen.add(at)
        for dependency in nodes[at]["deps"]:
            if any(kind["kind"] != "dev" for kind in dependency["dep_kinds"]):
                todo.append(dependency["pkg"])
    found = sorted({names[at] for at in seen} & IO_CRATES)
    return [f"common -> ... -> {name}: common is pure, without I/O, clock or async" for name in found]


def self_test():
    """A small workspace, one wrong dependency at a time."""

    def package(name, folder="crates/shared"):
        return {"id": name, "name": name, "manifest_path": f"/m/{folder}/{name}/Cargo.toml", "dependencies": []}

    house = {
        "packages": [package(name) for name in [*LAYERS, "testkit"] if name != "update-log"]
        + [package("update-log", "crates/spawn-proxy")]
        + [package("spawn-proxy", "bins"), package("demo", "bins")]
        + [{"id": "tokio", "name": "tokio", "manifest_path": "/r/tokio/Cargo.toml", "dependencies": []}],
    }
    house["workspace_members"] = [each["id"] for each in house["packages"] if each["id"] != "tokio"]
    house["resolve"] = {"nodes": [{"id": each["id"], "deps": []} for each in house["packages"]]}

    def with_dependency(name, other, kind=None):
        changed = copy.deepcopy(house)
        (at,) = [each for each in changed["packages"] if each["name"] == name]
        at["dependencies"].append({"name": other, "kind": kind, "path": f"/m/{other}"})
        (node,) = [each for each in changed["resolve"]["nodes"] if each["id"] == name]
        node["deps"].append({"pkg": other, "dep_kinds": [{"kind": kind}]})
        return wrong_dependencies(changed)

    fine = [
        ("spawn-proxy", "update-log", None), ("spawn-proxy", "daemon", None), ("update-log", "common", None),
        ("gone", "consul-client", None), ("spawn-proxy", "testkit", "dev"), ("testkit", "common", None),
        ("common", "tokio", "dev"), ("daemon", "tokio", None),
    ]
    bad = [
        ("common", "daemon", None), ("daemon", "gone", None), ("gone", "update-log", None),
        ("daemon", "spawn-proxy", None), ("spawn-proxy", "demo", None), ("spawn-proxy", "demo", "dev"),
        ("spawn-proxy", "testkit", None), ("spawn-proxy", "testkit", "build"), ("testkit", "daemon", None),
        ("common", "tokio", None), ("daemon", "gone", "dev"), ("demo", "update-log", None), ("runner", "update-log", None),
    ]
    assert wrong_dependencies(house) == []
    for pair in fine:
        assert with_dependency(*pair) == [], f"{pair} is fine: {with_dependency(*pair)}"
    for pair in bad:
        assert len(with_dependency(*pair)) == 1, f"{pair} has to be caught once: {with_dependency(*pair)}"
    stranger = copy.deepcopy(house)
    stranger["packages"].append(package("helpers"))
    stranger["workspace_members"].append("helpers")
    assert len(wrong_dependencies(stranger)) == 1, "a crate without a layer has to be caught"
    print(f"layers: {len(bad) + 1} kinds of wrong dependency are caught")


def main():
    """Prints every wrong dependency and every circle of the workspace whose metadata is on stdin."""
    if sys.argv[1:] == ["--self-test"]:
        modules.self_test()
        return self_test()
    metadata = json.load(sys.stdin)
    wrong = wrong_dependencies(metadata)
    for package in metadata["packages"]:
        if package["id"] in metadata["workspace_members"]:
            wrong += modules.circles_of(package)
    for sentence in wrong:
        print(f"layers: {sentence}")
    if wrong:
        sys.exit(1)
    print("layers: all dependencies go one way")


if __name__ == "__main__":
    main()
