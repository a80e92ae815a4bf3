"""Builds the tests, and runs the stages of one level in turn. scripts/test and scripts/soak call it.

    main.py TARGET_DIRECTORY LEVEL [ARGUMENT FOR NEXTEST]...
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterable
from pathlib import Path

import fuse
import last_release
from progress import shortened
from stages import LEVELS, UPGRADES, Stage, filter_of
from summary import Summary

# How many tests run at a time for each core.
COMPUTING_TESTS = 2
WAITING_TESTS = 5

LONGEST_WAIT_FOR_OUTPUT = 5

SHORT_SOAKS = {
    "soak of several proxies": ["--proxies", "--faults", "8", "--slack", "15"],
    "soak of standby machines": ["--standby", "--faults", "6", "--expiry", "3s"],
}


def profile_of(stage: Stage, level: str, junit: Path) -> str:
    """A profile for nextest. Its filter narrows those on the command line, whereas one more -E would widen them."""
    for_each_core = COMPUTING_TESTS if stage.computes else WAITING_TESTS
    may_try_again = os.environ.get("CI") == "true" and not stage.computes
    return f"""
[profile.{stage.name}]
default-filter = '{filter_of(stage, level)}'
test-threads = {for_each_core * len(os.sched_getaffinity(0))}
retries = {int(may_try_again)}
junit.path = '{junit}'
"""


def names_packages(arguments: list[str]) -> bool:
    """Otherwise cargo would take only the six daemons."""
    return any(argument.startswith(("-p", "--package", "--workspace")) for argument in arguments)


class Run:
    def __init__(self, target: Path, level: str, arguments: list[str], scratch: Path) -> None:
        self.target = target
        self.programs = target / "debug"
        self.level = level
        self.is_whole = not arguments
        self.arguments = arguments if names_packages(arguments) else ["--workspace", *arguments]
        self.scratch = scratch
        self.summary = Summary()

        profiles = [profile_of(stage, level, self.junit_of(stage)) for stage in LEVELS[level]]
        self.config = scratch / "nextest.toml"
        self.config.write_text(Path(".config/nextest.toml").read_text() + "".join(profiles))

    def everything(self) -> None:
        stages = LEVELS[self.level]
        if self.is_whole and not self.step("build", self.nextest(stages[0], "run", "--no-run")):
            return

        if self.is_whole and self.level != "machines":
            self.step("doctests", ["cargo", "test", "--workspace", "--doc", "--quiet"])

        for stage in stages:
            if obstacle := self.obstacle_of(stage):
                self.leave_out(stage, obstacle)
                continue

            self.run_stage(stage)
            # nextest did not get to the tests, as with a wrong argument or --no-run. The next stage would not either.
            if not self.junit_of(stage).exists():
                return

        if self.is_whole and self.level in ("ci", "all"):
            for name, options in SHORT_SOAKS.items():
                self.step(name, ["scripts/soak", *options, "--bin", str(self.programs)])

    def obstacle_of(self, stage: Stage) -> str | None:
        """Why a stage is left out, if it is."""
        if stage.tests == UPGRADES:
            return last_release.obstacle()
        return fuse.obstacle() if stage.offers == "fuse" and self.level == "default" else None

    def run_stage(self, stage: Stage) -> None:
        # A selection need not have tests in every stage.
        if_empty = "fail" if self.is_whole else "pass"
        command = [
            "env",
            f"MUSTER_STAGE_OFFERS={stage.offers}",
            f"NEXTEST_NO_TESTS={if_empty}",
            *self.shared_stores(stage),
            *self.nextest(stage, "run"),
        ]
        self.step(stage.name, command, self.junit_of(stage))

    def shared_stores(self, stage: Stage) -> list[str]:
        """The command that starts one server of each store for a whole stage. Without it, each test starts its own."""
        if stage.computes or stage.tests == UPGRADES or not self.is_whole or self.level == "machines":
            return []

        with_stores = str(self.programs / "with-stores")
        return [with_stores] if stage.offers == "everything" else [with_stores, "--only-redis"]

    def leave_out(self, stage: Stage, obstacle: str) -> None:
        self.summary.why_left_out = obstacle

        command = self.nextest(stage, "list", "--message-format", "json")
        listed = subprocess.run(command, capture_output=True, text=True, check=False)
        if listed.returncode != 0:
            # Some arguments, such as --no-capture, are valid only for a run.
            self.summary.left_out.append(f"the tests that match {stage.tests}")
            return

        for program, suite in json.loads(listed.stdout)["rust-suites"].items():
            for name, case in suite["testcases"].items():
                if case["filter-match"]["status"] == "matches":
                    self.summary.left_out.append(f"{program} {name}")

    def step(self, name: str, command: list[str], junit: Path | None = None) -> bool:
        """Runs a command, notes its time and its results, and returns whether it has succeeded."""
        print(f"== {name}", file=sys.stderr, flush=True)
        began = time.monotonic()
        exit_code = call(command, is_shortened=self.is_whole)
        self.summary.seconds_of_steps[name] = time.monotonic() - began

        earlier_failures = len(self.summary.failed)
        if junit and junit.exists():
            self.summary.add_results(junit)
        if exit_code != 0 and len(self.summary.failed) == earlier_failures:
            self.summary.failed.append(f"the step '{name}', with exit code {exit_code}")
        return exit_code == 0

    def nextest(self, stage: Stage, *words: str) -> list[str]:
        return ["cargo", "nextest", *words, "--config-file", str(self.config), "--profile", stage.name, *self.arguments]

    def junit_of(self, stage: Stage) -> Path:
        return self.scratch / f"{stage.name}.xml"


def call(command: list[str], is_shortened: bool) -> int:
    """Runs a command. A signal ends the run, but only after the command has stopped its tests and servers."""
    output, errors = (subprocess.PIPE, subprocess.STDOUT) if is_shortened else (None, None)
    child = subprocess.Popen(command, stdout=output, stderr=errors, text=True, errors="replace")
    received: list[int] = []

    def on_signal(number: int, _frame: object) -> None:
        received.append(number)
        # A terminal sends Ctrl-C to the command itself.
        if number == signal.SIGTERM:
            child.terminate()

    handlers = {number: signal.signal(number, on_signal) for number in (signal.SIGINT, signal.SIGTERM)}
    # A server that a test has left behind may keep the pipe open, so its end is not waited for.
    printer = threading.Thread(target=print_shortened, args=[child.stdout or []], daemon=True)
    printer.start()
    exit_code = child.wait()
    printer.join(LONGEST_WAIT_FOR_OUTPUT)
    for number, handler in handlers.items():
        signal.signal(number, handler)

    if received:
        sys.exit(128 + received[0])
    return exit_code


def print_shortened(lines: Iterable[str]) -> None:
    for line in shortened(lines):
        print(line, end="", file=sys.stderr, flush=True)


def main() -> int:
    target, level, *arguments = sys.argv[1:]
    seed = os.environ["SEED"]
    os.environ.setdefault("PROPTEST_RNG_SEED", seed)
    print(f"SEED={seed}", file=sys.stderr)

    with tempfile.TemporaryDirectory() as scratch:
        run = Run(Path(target), level, arguments, Path(scratch))
        run.everything()

    if {"--no-run", "--help", "-h"}.intersection(arguments):
        return 1 if run.summary.failed else 0

    run.summary.show()
    if run.summary.failed:
        print(f"Set SEED={seed} to repeat this run's random choices.")
        return 1
    if run.summary.passed == 0:
        print("No test was run. Check the names; some tests need scripts/test --all, or scripts/soak --machines.")
        return 4
    if level in ("quick", "default"):
        print("scripts/test --all adds the slow tests, and those that need root, Docker or other servers.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
