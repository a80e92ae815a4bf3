"""The services that the contestants run, and how to call those that speak HTTP."""

import contextlib
import functools
import http.client
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from testbed.group import PUBLIC, SERVICE
from testbed.machine import Machine
from testbed.network import AWAY, ask
from testbed.waiting import Stuck, wait

from .arena import Arena

# Seconds that one step with much data may take.
LONG = 600


@dataclass
class Service:
    # Gives the command that keeps its data in this folder.
    command: Callable[[Arena, Path], list[str]]
    # Says why it does not answer at this machine.
    silence: Callable[[Machine], str | None]

    def wait_at(self, machine: Machine, every: float = 0.05) -> None:
        wait(lambda: self.silence(machine), machine.crashed, 120, every)


def tiny(_: Arena, folder: Path) -> list[str]:
    return [sys.executable, "-S", str(Path(__file__).with_name("server.py")), str(folder), str(SERVICE)]


def influxdb(_: Arena, folder: Path) -> list[str]:
    settings = [f"META_DIR={folder}/meta", f"DATA_DIR={folder}/data", f"DATA_WAL_DIR={folder}/wal"]
    settings += [f"HTTP_BIND_ADDRESS=127.0.0.1:{SERVICE}", "HTTP_LOG_ENABLED=false", "MONITOR_STORE_ENABLED=false"]
    # Debian's name for the telemetry's switch, and the makers'.
    settings += ["REPORTING_ENABLED=false", "REPORTING_DISABLED=true"]
    return ["env", *(f"INFLUXDB_{setting}" for setting in settings), "influxd", "-config", "/dev/null"]


NGINX = """
daemon off;
master_process off;
user root;
pid nginx.pid;
events {{}}
http {{
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    access_log {log};
    keepalive_requests 100000000;
    server {{ listen {port} backlog=1024; root .; }}
}}
"""


def nginx(log: str, _: Arena, folder: Path) -> list[str]:
    """It serves one file of 600 bytes."""
    prepare = 'cd "$0"; head -c 600 /dev/zero >ping; echo "$1" >nginx.conf; exec nginx -p "$0" -c nginx.conf -e stderr'
    return ["sh", "-ec", prepare, str(folder), NGINX.format(log=log, port=SERVICE)]


def no_pong(machine: Machine) -> str | None:
    status, body = ask(machine, PUBLIC, "/ping")
    return None if status in (200, 204) else f"no service answers at {machine.name}: {body}"


TINY = Service(tiny, no_pong)
INFLUXDB = Service(influxdb, no_pong)
STATIC = Service(functools.partial(nginx, "off"), no_pong)
STATIC_WITH_LOG = Service(functools.partial(nginx, "access.log"), no_pong)


def call(machine: Machine, path: str, method: str = "GET") -> float:
    """The seconds that a request took. It must succeed."""
    buffer, began = bytearray(1 << 20), time.monotonic()
    try:
        with contextlib.closing(http.client.HTTPConnection(machine.address, PUBLIC, timeout=LONG)) as connection:
            connection.request(method, path)
            answer = connection.getresponse()
            while answer.readinto(buffer):
                pass
    except AWAY as error:
        raise Stuck(f"{path} at {machine.name} failed: {error!r}") from None
    if answer.status != 200 or answer.length:
        raise Stuck(f"{path} at {machine.name} got {answer.status}, with {answer.length or 0} bytes missing")
    return time.monotonic() - began
