"""The report: one section per daemon. Measuring one daemon leaves the other sections unchanged."""

import os
import re

HEAD = """# Measured

`scripts/bench --save` writes this page. Each section says when and where it was measured. Load generator, daemon and peers share that machine, so take the ratios, not the figures.

After a warm-up, the contenders of a table take turns, once in each round. A figure is the median of its rounds. The machine's speed varies between tables, so compare only within one.

A ratio of requests, such as `1.10 x haproxy nbthread 2`, is our median rate divided by the other's median rate. Where a peer runs in several configurations, the fastest counts. A `ratio` column for messages is the median of each round's ratio, which may differ from the ratio of the medians.

`CPU us/req` is the user and system time of the contender's own processes, divided by its requests. `RSS` is from idle to the highest under load. There were no errors unless a table lists them.
"""


def section(name, facts, parts):
    """A daemon's section: the machine and the run, then its cases."""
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
