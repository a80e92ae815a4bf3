"""The end of a run: what was slow, what failed, and what was left out."""

from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

SLOWEST = 10
REASON_LINES = 8


@dataclass
class Summary:
    passed: int = 0
    # Tests, and steps that failed without naming one.
    failed: list[str] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)
    why_left_out: str = ""
    # The first failure of each test that passed at its second try.
    flaky: dict[str, str] = field(default_factory=dict)
    seconds_of_tests: dict[str, float] = field(default_factory=dict)
    seconds_of_steps: dict[str, float] = field(default_factory=dict)

    def add_results(self, junit: Path) -> None:
        for case in ElementTree.parse(junit).iter("testcase"):
            name = f"{case.get('classname')} {case.get('name')}"
            self.seconds_of_tests[name] = float(case.get("time", 0))

            if case.find("failure") is not None or case.find("error") is not None:
                self.failed.append(name)
            else:
                self.passed += 1

            if (first_failure := case.findtext("flakyFailure")) is not None:
                self.flaky[name] = first_failure

    def show(self) -> None:
        by_time = sorted(self.seconds_of_tests.items(), key=lambda test: -test[1])
        show_list("Slowest tests", [f"{seconds:6.1f} s  {name}" for name, seconds in by_time[:SLOWEST]])
        show_list("Steps", [f"{seconds:6.0f} s  {name}" for name, seconds in self.seconds_of_steps.items()])

        # Such a failure is hard to repeat, and its own output is far up in a long log.
        for name, failure in self.flaky.items():
            reason = failure.strip().splitlines()[:REASON_LINES] or ["it printed no reason"]
            show_list(f"DEFECT TO FIX: {name} passed only at its second try", reason)

        show_list(f"LEFT OUT, because {self.why_left_out}", self.left_out)
        show_list("FAILED", self.failed)
        print(f"\n{self.passed} passed, {len(self.failed)} failed, {len(self.left_out)} skipped")


def show_list(title: str, lines: list[str]) -> None:
    if lines:
        print(f"\n{title}:")
    for line in lines:
        print(f"  {line}")
