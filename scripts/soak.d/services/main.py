"""Tries real services behind spawn-proxy, each with its profile. scripts/soak --services and the test suite run this."""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import trial
from catalogue import SERVICES
from trial import Failure, Service, output

COMMON = Path(__file__).resolve().parents[2] / "lib/common.sh"


def home(service: Service, tools: Path) -> Path:
    """Where a service from PyPI or conda-forge is installed."""
    return tools / ("venv" if service.source == "pypi" else service.profile)


def missing(service: Service, tools: Path | None) -> list[str]:
    # Only Debian's programs may come from the system, because the version is read from the installation.
    path = None if tools is None or service.source == "debian" else home(service, tools) / "bin"
    return [program for program in service.programs if not shutil.which(program, path=path)]


def install(service: Service, tools: Path) -> None:
    folder = home(service, tools)
    command: list[str | Path]
    if service.source == "debian":
        command = ["bash", "-c", 'source "$0" && apt_install "$@"', COMMON]
    elif service.source == "pypi":
        subprocess.run([sys.executable, "-m", "venv", folder], check=True)
        command = [folder / "bin/pip", "install", "--quiet", "--disable-pip-version-check"]
    elif shutil.which("micromamba"):
        command = ["micromamba", "create", "--quiet", "--yes", "--prefix", folder, "--override-channels", "--channel", "conda-forge"]
    else:
        raise Failure("it comes from conda-forge: install micromamba, and run this again")
    subprocess.run([*command, *service.packages], check=True)


def version(service: Service, tools: Path) -> str:
    package, folder = service.packages[0], home(service, tools)
    if service.source == "debian":
        return re.findall(r"^(?:\d+:)?([\d.]+)", output("dpkg-query", "--show", "--showformat=${Version}", package))[0]
    if service.source == "pypi":
        return output(folder / "bin/python", "-c", f"from importlib.metadata import version; print(version({package!r}))")
    return str(json.loads(next(folder.glob(f"conda-meta/{package}-[0-9]*.json")).read_text())["version"])


def report(page: Path, service: Service, number: str, passed: bool) -> None:
    """Replaces the service's row in the page's table, or adds it."""
    before, table, after = re.split(r"(?s)(?<=<!-- services -->\n)(.*?)(?=<!-- end -->)", page.read_text(), maxsplit=1)
    lines, setting = table.splitlines(), f"`--profile {service.profile}`"
    rows = [row for row in lines[2:] if setting not in row]
    rows.append(f"| {service.title} | {number} | {setting} | {service.tried} | {'works' if passed else '**fails**'} |")
    page.write_text(before + "\n".join(lines[:2] + sorted(rows)) + "\n" + after)


def attempt(service: Service, proxy: str, tools: Path | None, page: Path | None) -> bool:
    if tools:
        os.environ["PATH"] = f"{home(service, tools)}/bin:{os.environ['PATH']}"
        if missing(service, tools):
            install(service, tools)
    if absent := missing(service, tools):
        raise Failure(f"{', '.join(absent)} is not installed: scripts/soak --services {service.profile} installs it")
    started, passed = time.monotonic(), True
    try:
        trial.run(service, proxy)
    except Failure as failure:
        print(failure, file=sys.stderr)
        passed = False
    print(f"{service.profile}: {'works' if passed else 'FAILS'} ({time.monotonic() - started:.0f} s)", flush=True)
    if tools and page:
        report(page, service, version(service, tools), passed)
    return passed


def main() -> int:
    known = {service.profile: service for service in SERVICES}
    parser = argparse.ArgumentParser(prog="scripts/soak --services", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"some of {', '.join(known)}; all by default")
    parser.add_argument("--proxy", type=os.path.abspath, help="the spawn-proxy to try; without it, only the names are checked")
    parser.add_argument("--tools", type=lambda path: Path(path).absolute(), help="install what is missing, in this folder unless Debian has it")
    parser.add_argument("--report", type=Path, help="the page whose table gets the results; needs --tools")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in known]:
        parser.error(f"there is no service {unknown[0]}: it is one of {', '.join(known)}")
    if not options.proxy:
        return 0

    # Servers are in sessions of their own, so this program must live to end them.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))
    os.environ["PATH"] += ":/usr/sbin"
    failed = False
    for name in options.names or known:
        try:
            failed |= not attempt(known[name], options.proxy, options.tools, options.report)
        except (Failure, subprocess.CalledProcessError) as error:
            print(f"{name}: not tried: {error}", file=sys.stderr)
            failed = True
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
