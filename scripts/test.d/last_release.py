"""Whether a group can be upgraded from the last release, whose program scripts/lib/last-release.sh builds."""

import subprocess
from pathlib import Path

COMMIT = "afc4d275"


def obstacle(target: Path) -> str | None:
    """Why the program cannot be had, if that is so. A build that has failed is no excuse: it fails the test."""
    if (target / "releases" / COMMIT / "standby-runner").exists():
        return None

    found = subprocess.run(["git", "cat-file", "-e", f"{COMMIT}^{{commit}}"], capture_output=True, check=False)
    return None if found.returncode == 0 else f"these sources lack the commit {COMMIT} of the last release"
