"""Finds circles among the modules of a crate, at every level, from the paths in its source; tests do not count."""

import os
import re
from collections import deque
from pathlib import Path

COMMENT_OR_TEXT = re.compile(
    r"""//[^\n]*|/\*.*?\*/|\bb?r(#*)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.[^']*|[^'\\])'""", re.DOTALL
)
TESTS = "#[cfg(test)]"
# A path from the crate's root, or from above this module; then a name, or several in braces.
PATH = re.compile(r"\b(crate::|(?:super::)+)\s*(\w+|\{)")
# Looks its key up in `crate::settings::PROGRAM`.
KEY = re.compile(r"\bkey!")
REEXPORT = re.compile(r"\buse\s+(?:(?:crate|self)::)?(\w+)::([^;]+);")


def item_end(code, at):
    """The position after the item, or the group in braces, that begins at `at`."""
    depth = 0
    for at in range(at, len(code)):
        depth += (code[at] in "([{") - (code[at] in ")]}")
        if depth == 0 and code[at] in ";}":
            break
    return at + 1


def without_tests(source):
    """The code without comments, strings and tests, each line where it was."""

    def lines(text):
        return "\n" * text.count("\n")

    code = COMMENT_OR_TEXT.sub(lambda found: lines(found[0]) or " ", source)
    while (at := code.find(TESTS)) >= 0:
        end = item_end(code, at + len(TESTS))
        code = code[:at] + lines(code[at:end]) + code[end:]
    return code


def root_names(code, depth):
    """Each name that code of a module `depth` levels below the root takes from the root, with its line."""
    for path in PATH.finditer(code):
        if path[1] != "crate::" and path[1].count("super") != depth:
            continue
        names = [(path[2], path.start(2))]
        if path[2] == "{":
            # Blanks what lies in inner braces: only the first word of each path is a name of the root.
            group, begin = code[path.start(2) + 1 : item_end(code, path.start(2)) - 1], path.start(2) + 1
            while (flat := re.sub(r"\{[^{}]*\}", lambda inner: " " * len(inner[0]), group)) != group:
                group = flat
            names = [(name[1], begin + name.start(1)) for name in re.finditer(r"(?:^|,)\s*(\w+)", group)]
        for name, at in names:
            yield name, code.count("\n", 0, at) + 1
    for key in KEY.finditer(code):
        yield "settings", code.count("\n", 0, key.start()) + 1


def module_imports(files):
    """Which top-level module imports which: {module: {other: "file:line"}}, of {path below src: text}."""
    root = "".join(without_tests(files.get(name, "")) for name in ("lib.rs", "main.rs"))
    modules = set(re.findall(r"\bmod (\w+);", root))
    home = {}
    for module, names in REEXPORT.findall(root):
        home |= {name: module for name in re.findall(r"(\w+)\s*(?=[,}]|$)", names) if module in modules}
    home |= {module: module for module in modules}
    found = {module: {} for module in sorted(modules)}
    for path, text in sorted(files.items()):
        parts = path.removesuffix(".rs").removesuffix("/mod").split("/")
        if parts[0] not in modules or "tests" in parts:
            continue
        for name, line in root_names(without_tests(text), len(parts)):
            if home.get(name, parts[0]) != parts[0]:
                found[parts[0]].setdefault(home[name], f"{path}:{line}")
    return found


def shortest_circle(found, start):
    """The modules on the shortest path from `start` back to it; empty where there is none."""
    ways, seen = deque([[start]]), set()
    while ways:
        way = ways.popleft()
        for other in found[way[-1]]:
            if other == start:
                return way
            if other not in seen:
                seen.add(other)
                ways.append([*way, other])
    return []


def as_crate(module, files):
    """The files of a top-level module, written as if it were a crate; none where it has no folder."""
    inner = {path.partition("/")[2]: text for path, text in files.items() if path.startswith(f"{module}/")}
    if inner:
        inner["lib.rs"] = inner.pop("mod.rs", None) or files.get(f"{module}.rs", "")
    # Paths to other modules lead out of it.
    outer = re.compile(rf"\bcrate::(?!{module}::)|\bkey!")
    return {path: outer.sub("outer::", text).replace(f"crate::{module}::", "crate::") for path, text in inner.items()}


def circles(src, files):
    """One sentence for each circle, the shortest first. No module is in two: breaking one may end the other."""
    found, named, sentences = module_imports(files), set(), []
    for circle in sorted(filter(None, (shortest_circle(found, module) for module in found)), key=len):
        if named.isdisjoint(circle):
            named.update(circle)
            steps = zip(circle, [*circle[1:], circle[0]])
            imports = ", ".join(f"{module} -> {other} ({found[module][other]})" for module, other in steps)
            sentences.append(f"{src}: modules import each other in a circle: {imports}")
    for module in found:
        sentences += circles(f"{src}/{module}", as_crate(module, files))
    return sentences


def circles_of(package):
    """The circles of a package in `cargo metadata`."""
    src = Path(os.path.relpath(package["manifest_path"])).parent / "src"
    return circles(src, {path.relative_to(src).as_posix(): path.read_text() for path in src.rglob("*.rs")})


def self_test():
    """Small crates with and without a circle."""

    def found(**files):
        return circles("demo", {name.replace("__", "/") + ".rs": text for name, text in files.items()})

    root = "mod a; mod b; pub mod c; mod settings; pub use b::{B, inner::Old as New};"
    fine = [
        {"a": "use crate::b::B;", "b": "use super::c;", "c": "// crate::a\nconst A: &str = \"crate::a \\\" {\";"},
        {"a": "use crate::b;", "b": "#[cfg(test)]\nmod tests { use crate::a; }"},
        {"a": "use crate::b;", "b__tests": "use crate::a;", "b__inner": "use super::a;"},
        {"a": "use crate::{b::{c, B}};", "c": "use crate::a;"},
        {"a__mod": "mod b; mod c;", "a__b": "use crate::c;", "a__c": "use super::b;"},
    ]
    bad = [
        {"a": "use crate::b;", "b": "use crate::a::A;"},
        {"a": "use crate::{c::C,\n b::{self}};", "b__mod": "fn f() { super::a::f() }"},
        {"a": "use crate::New;", "b__inner": "#[cfg(test)] use crate::c;\nuse super::super::a;"},
        {"a": "use crate::b;", "b": "const URL: &str = \"http://\"; use crate::c;", "c": "use crate::{b, a};"},
        {"a": "const PORT: Key = key!(\"port\");", "settings": "use crate::a::TABLE;"},
        {"a__mod": "mod x; mod y;", "a__x": "use crate::a::y::Y;", "a__y": "use super::x;"},
        {"a": "mod x;", "a__x__mod": "mod y; mod z;", "a__x__y": "use crate::a::x::z;", "a__x__z": "use super::{y};"},
    ]
    for files in fine:
        assert found(lib=root, **files) == [], f"{files} is fine: {found(lib=root, **files)}"
    for files in bad:
        assert len(found(lib=root, **files)) == 1, f"{files} has one circle: {found(lib=root, **files)}"
    assert found(lib=root, **bad[1]) == [
        "demo: modules import each other in a circle: a -> b (a.rs:2), b -> a (b/mod.rs:1)"
    ]
    print(f"layers: {len(bad)} kinds of circles are caught")
