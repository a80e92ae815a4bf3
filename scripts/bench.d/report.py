"""The report: one section per daemon. Measuring one daemon leaves the other sections unchanged."""

import os
import re

HEAD = """# Measured

`scripts/bench --save` writes this page. Load generator, daemon and peers share the machine, so take the ratios, not the figures.
Contenders take turns after a warm-up; figures are medians. Each table is a run of its own, and the machine's speed varies between runs, so compare only within a table.
A `ratio` column for messages is the median of each round's ratio, which may differ from the ratio of the medians. `RSS` is from idle to the highest under load. There were no errors unless a table lists them.
"""


def section(name, facts, parts):
    """A daemon's section: the machine and the sitting, then its cases."""
    return "\n\n".join([f"## {name}", facts, *parts]) + "\n"


def kept(path):
    """The sections of a report by their daemons' names."""
    if not os.path.exists(path):
        return {}
    with open(path, encoding="utf-8") as file:
        parts = re.split(r"^## (.*)\n", file.read(), flags=re.MULTILINE)
    return {name: f"## {name}\n{text.rstrip()}\n" for name, text in zip(parts[1::2], parts[2::2])}


def save(path, sections, order):
    """Puts these sections into the report, in this order, and leaves its others as they are."""
    all_sections = {**kept(path), **sections}
    text = "\n".join([HEAD, *[all_sections[name] for name in order if name in all_sections]])
    # Atomically: an interrupted run keeps the old report.
    with open(path + ".new", "w", encoding="utf-8") as file:
        file.write(text)
    os.replace(path + ".new", path)
