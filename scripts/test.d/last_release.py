"""Whether upgrades from the last release can be tested, whose programs scripts/lib/last-release.sh builds."""

import subprocess

COMMIT = "afc4d275"


def obstacle() -> str | None:
    """Why the programs cannot be had, if that is so. A build that has failed is no excuse: it fails the tests."""
    found = subprocess.run(["git", "cat-file", "-e", f"{COMMIT}^{{commit}}"], capture_output=True, check=False)
    return None if found.returncode == 0 else f"these sources lack the commit {COMMIT} of the last release"
