"""Checks on `cargo metadata` (on stdin) that each crate's licence is listed in allowed.txt. Exit 1 with every one that is not.

With --self-test, it checks instead how expressions of licences are read.
"""

import json
import pathlib
import re
import sys

TOKEN = re.compile(r"\(|\)|[^\s()/]+|/")


def allowed_licences(text):
    """The lines that are not comments."""
    return {line for line in text.splitlines() if line and not line.startswith("#")}


def is_allowed(expression, allowed):
    """Whether an SPDX expression leaves a choice that is allowed. AND binds closer than OR; `/` is the old OR."""
    tokens = TOKEN.findall(expression)

    def one():
        token = tokens.pop(0)
        if token == "(":
            found = either()
            tokens.pop(0)
            return found
        if tokens[:1] == ["WITH"]:
            token = " ".join([token, tokens.pop(0), tokens.pop(0)])
        return token in allowed

    def both():
        found = one()
        while tokens[:1] == ["AND"]:
            tokens.pop(0)
            found = one() and found
        return found

    def either():
        found = both()
        while tokens[:1] in (["OR"], ["/"]):
            tokens.pop(0)
            found = both() or found
        return found

    return either()


def self_test():
    """Expressions as they occur."""
    allowed = {"MIT", "Apache-2.0", "ISC", "X WITH Y"}
    good = ["MIT", "GPL-3.0 OR MIT", "MIT/GPL-3.0", "ISC AND (GPL-3.0 OR MIT)", "X WITH Y", "MIT OR Z WITH Q"]
    bad = ["GPL-3.0", "GPL-3.0 OR LGPL-3.0", "MIT AND GPL-3.0", "ISC AND (GPL-3.0 OR BSD-3-Clause)", "X", "MIT WITH Y"]
    for expression in good:
        assert is_allowed(expression, allowed), expression
    for expression in bad:
        assert not is_allowed(expression, allowed), expression
    print(f"licences: {len(bad)} expressions that are not allowed are caught")


def main():
    """Prints every crate whose licence is not allowed."""
    if sys.argv[1:] == ["--self-test"]:
        return self_test()
    allowed = allowed_licences(pathlib.Path(__file__).with_name("allowed.txt").read_text(encoding="utf-8"))
    packages = json.load(sys.stdin)["packages"]
    wrong = [p for p in packages if not p.get("license") or not is_allowed(p["license"], allowed)]
    for package in wrong:
        print(f"licences: {package['name']} {package['version']} has {package.get('license') or 'none that it names'}: "
              "scripts/licences.d/allowed.txt does not list it")
    if wrong:
        sys.exit(1)
    print(f"licences: those of {len(packages)} crates are allowed")


if __name__ == "__main__":
    main()
