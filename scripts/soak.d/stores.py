"""Runs the suites of leases, services and logs against every version of a store that is at hand. Called by `scripts/soak --stores`.

A version is a folder below the tools with the server's usual program in `bin`, which is put in front of PATH; the system's own come first.
"""

import argparse
import os
import pathlib
import re
import subprocess
import sys
import zipfile

RESULT = re.compile(r"^\s*(?:TRY \d+ )?(PASS|FAIL|SIGSEGV|SIGABRT|SIGKILL|TIMEOUT|LEAK) \[\s*[\d.]+s\] (?:\(\s*\d+/\d+\) )?(.+)$")
# For each kind of store: how its version is asked for, and which tests of which crate it has to pass.
KINDS = {
    "redis": (
        ["redis-server", "--version"],
        {
            "leases": "package(gone) & kind(test) & test(/^locks::redis$|^redis::|^rules::/)",
            "log": "package(update-log) & kind(test) & test(/^redis::|^both_stores::.*redis/)",
        },
    ),
    "etcd": (
        ["etcd", "--version"],
        {
            "leases": "package(gone) & kind(test) & test(/^locks::etcd$|^anchored::etcd::/)",
            "services": "(package(reception) & kind(test) & test(/^conformance::etcd::|^conformance::expiry::etcd$|^etcd::/)) | package(etcd-gateway)",
        },
    ),
    "consul": (
        ["consul", "version"],
        {
            "leases": "package(gone) & kind(test) & test(/^locks::consul$|^anchored::consul::|^anchored::a_consul/)",
            "services": "(package(reception) & kind(test) & test(/^conformance::consul::|^conformance::expiry::consul$|^consul::/)) | package(consul-client)",
        },
    ),
    "zookeeper": (
        None,
        {"services": "package(reception) & kind(test) & test(/^conformance::zookeeper::|^conformance::expiry::zookeeper$|^zookeeper::/)"},
    ),
    "postgresql": (["psql", "--version"], {"leases": "package(gone) & kind(test) & test(/postgres/)"}),
    "kubernetes": (["kube-apiserver", "--version"], {"leases": "package(gone) & kind(test) & test(/kubernetes/)"}),
}
USES = ["leases", "services", "log"]
# What the product itself refuses, with the reason in its error.
REFUSED = {("Redis 6.0", "log"): "refused"}


def environment(folder):
    """Our environment, with this folder first in PATH."""
    env = {**os.environ, "CARGO_TERM_COLOR": "never"}
    if folder:
        env["PATH"] = f"{folder / 'bin'}:{env['PATH']}"
        if (jars := folder / "usr/share/java").is_dir():
            env["ZOOKEEPER_JARS"] = str(jars)
    return env


def named(kind, env):
    """The store and the version that it reports."""
    if kind == "zookeeper":
        with zipfile.ZipFile(pathlib.Path(env.get("ZOOKEEPER_JARS", "/usr/share/java"), "zookeeper.jar")) as jar:
            told = jar.read("META-INF/maven/org.apache.zookeeper/zookeeper/pom.properties").decode()
        return "ZooKeeper " + re.search(r"^version=([\d.]+)", told, re.M)[1]
    told = subprocess.run(KINDS[kind][0], env=env, capture_output=True, text=True, check=True).stdout
    name, version = re.search(r"\b(Redis|Valkey|etcd|Consul|PostgreSQL|Kubernetes)\D*([\d.]+)", told, re.M).groups()
    return f"{name} {version}"


def suite(env, tests):
    """How many of these tests pass, and the names of those that do not."""
    command = ["cargo", "nextest", "run", "--no-fail-fast", "--ignore-default-filter", "--workspace", "-E", tests]
    run = subprocess.run(command, env=env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    results = {found[2].strip(): found[1] for line in run.stdout.splitlines() if (found := RESULT.match(line))}
    if not results:
        sys.exit(f"soak: no test ran:\n{run.stdout[-3000:]}")
    failed = sorted(name for name, result in results.items() if result not in ("PASS", "LEAK"))
    if failed:
        sys.stderr.write(run.stdout)
    return len(results) - len(failed), failed


def kind_of(row):
    """The kind of store that a row of the table is about."""
    name = row.split()[1].lower()
    return "redis" if name == "valkey" else name


def save(report, rows):
    """Puts these rows into the table, in place of all others of the same stores."""
    text = report.read_text(encoding="utf-8")
    head, table, rest = re.fullmatch(r"(.*?\n\| --- [^\n]*\n)((?:\|[^\n]*\n)*)(.*)", text, re.S).groups()
    done = {kind_of(row) for row in rows}
    rows = rows + [row for row in table.splitlines() if kind_of(row) not in done]
    rows.sort(key=lambda row: list(KINDS).index(kind_of(row)))
    report.write_text(head + "".join(row + "\n" for row in rows) + rest, encoding="utf-8")


def main():
    """One row a version; exit 1 when a test failed."""
    parser = argparse.ArgumentParser(prog="scripts/soak --stores")
    parser.add_argument("--tools", required=True, type=pathlib.Path)
    parser.add_argument("--report", required=True, type=pathlib.Path)
    parser.add_argument("kinds", nargs="+", choices=KINDS)
    asked = parser.parse_args()
    # Tests run in folders of their own.
    tools = asked.tools.resolve()
    failures = []
    for kind in asked.kinds:
        rows = []
        folders = [None, *sorted(tools.glob(f"{kind}-*"))]
        if kind == "redis":
            folders += sorted(tools.glob("valkey-*"))
        for folder in folders:
            env = environment(folder)
            name = named(kind, env)
            cells = [name]
            for use in USES:
                tests = KINDS[kind][1].get(use)
                refused = next((word for (old, of), word in REFUSED.items() if of == use and name.startswith(old)), None)
                if not tests or refused:
                    cells.append(refused or "")
                    continue
                passed, failed = suite(env, tests)
                cells.append(f"{passed} of {passed + len(failed)}" if failed else f"all {passed}")
                failures += [f"{name}: {test}" for test in failed]
            rows.append("| " + " | ".join(cells) + " |")
            print(rows[-1], flush=True)
        save(asked.report, sorted(rows))
    print("\n".join(failures))
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
