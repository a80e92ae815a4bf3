"""The end of scripts/test: the slowest tests, those skipped or tried again, the time of each part.

    report.py JUNIT.XML PART=SECONDS...
"""

import sys
import xml.etree.ElementTree as tree

SLOWEST = 10


def main():
    """Prints them."""
    path, *parts = sys.argv[1:]
    cases = list(tree.parse(path).getroot().iter("testcase"))
    tests = [
        (float(case.get("time", 0)), f"{case.get('classname')} {case.get('name')}", case.find("flakyFailure") is not None)
        for case in cases
    ]
    if tests:
        print(f"\nslowest of {len(tests)} tests:")
    for seconds, name, _ in sorted(tests, reverse=True)[:SLOWEST]:
        print(f"  {seconds:6.1f} s  {name}")
    print("time: " + ", ".join(f"{name} {seconds} s" for name, seconds in (part.split("=") for part in parts)))
    for case in cases:
        for line in case.findtext("system-err", "").splitlines():
            if line.startswith("SKIPPED:"):
                print(f"{case.get('classname')} {case.get('name')} {line}")
    if again := [name for _, name, flaky in tests if flaky]:
        print("\nDEFECTS TO FIX: these failed, and passed when they were tried again:")
        print("\n".join(f"  {name}" for name in again))


if __name__ == "__main__":
    main()
