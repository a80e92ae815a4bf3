"""The end of scripts/test: the slowest tests, those that passed only when tried again, the time of each part.

    report.py JUNIT.XML PART=SECONDS...
"""

import sys
import xml.etree.ElementTree as tree

SLOWEST = 10


def main():
    """Prints the three of them."""
    path, *parts = sys.argv[1:]
    tests = [
        (float(case.get("time", 0)), f"{case.get('classname')} {case.get('name')}", case.find("flakyFailure") is not None)
        for case in tree.parse(path).getroot().iter("testcase")
    ]
    if tests:
        print(f"\nslowest of {len(tests)} tests:")
    for seconds, name, _ in sorted(tests, reverse=True)[:SLOWEST]:
        print(f"  {seconds:6.1f} s  {name}")
    print("time: " + ", ".join(f"{name} {seconds} s" for name, seconds in (part.split("=") for part in parts)))
    if again := [name for _, name, flaky in tests if flaky]:
        print("\nDEFECTS TO MEND: these failed, and passed when they were tried again:")
        print("\n".join(f"  {name}" for name in again))


if __name__ == "__main__":
    main()
