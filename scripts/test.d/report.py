"""The end of scripts/test: the slowest tests, those skipped or tried again, the time of each part.

    report.py JUNIT.XML PART=SECONDS...
"""

import sys
import xml.etree.ElementTree as tree

SLOWEST = 10
REASON_LINES = 8


def name_of(case):
    """The test's binary and name."""
    return f"{case.get('classname')} {case.get('name')}"


def main():
    """Prints them."""
    path, *parts = sys.argv[1:]
    cases = list(tree.parse(path).getroot().iter("testcase"))
    tests = [(float(case.get("time", 0)), name_of(case)) for case in cases]
    if tests:
        print(f"\nslowest of {len(tests)} tests:")
    for seconds, name in sorted(tests, reverse=True)[:SLOWEST]:
        print(f"  {seconds:6.1f} s  {name}")
    print("time: " + ", ".join(f"{name} {seconds} s" for name, seconds in (part.split("=") for part in parts)))
    for case in cases:
        for line in case.findtext("system-err", "").splitlines():
            if line.startswith("SKIPPED:"):
                print(f"{name_of(case)} {line}")
    if again := [case for case in cases if case.find("flakyFailure") is not None]:
        print("\nDEFECTS TO FIX: these failed, and passed when they were tried again:")
    for case in again:
        # Such a failure is hard to repeat, and its own output is far up in a long log.
        print(f"  {name_of(case)}")
        for line in case.findtext("flakyFailure").strip().splitlines()[:REASON_LINES]:
            print(f"      {line}")


if __name__ == "__main__":
    main()
