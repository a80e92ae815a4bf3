"""Lets a Java archive of Debian use the libraries beside it: its manifest names those of the system, which may be of another version."""

import os
import re
import sys
import zipfile

MANIFEST = "META-INF/MANIFEST.MF"


def main(path):
    """Rewrites the archive."""
    with zipfile.ZipFile(path) as old, zipfile.ZipFile(path + ".new", "w", zipfile.ZIP_DEFLATED) as new:
        # Lines are folded after 72 bytes.
        manifest = re.sub(r"\r?\n ", "", old.read(MANIFEST).decode()).replace("/usr/share/java/", "")
        lines = ["\n ".join(line[at : at + 70] for at in range(0, len(line), 70)) for line in manifest.splitlines()]
        new.writestr(MANIFEST, "\n".join(lines) + "\n")
        for name in old.namelist():
            if name != MANIFEST:
                new.writestr(name, old.read(name))
    os.replace(path + ".new", os.path.realpath(path))


if __name__ == "__main__":
    main(sys.argv[1])
