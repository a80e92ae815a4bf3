"""PostgreSQL as a service, and pgbench as its load."""

import re
import shutil
import subprocess
from pathlib import Path

from testbed.group import PUBLIC, SERVICE
from testbed.machine import Machine
from testbed.waiting import Stuck

from .arena import Arena, execute
from .services import Service

SCALE = 10
AS_ITS_USER = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
SETTINGS = f"""
listen_addresses = '*'
port = {SERVICE}
unix_socket_directories = ''
ssl = off
"""
ACCESS = "host all all all trust\nhost replication all all trust\n"


def program(name: str) -> str:
    """Debian keeps the server's programs out of PATH."""
    return shutil.which(name) or str(max(Path("/usr/lib/postgresql").glob(f"*/bin/{name}")))


def template(arena: Arena) -> Path:
    """A stopped server's files with pgbench's tables, from which every contestant starts."""
    folder = arena.memory / "postgres-template"
    if folder.exists():
        return folder

    folder.mkdir()
    shutil.chown(folder, "postgres", "postgres")
    execute(*AS_ITS_USER, program("initdb"), "--no-sync", "--no-locale", folder)
    (folder / "postgresql.auto.conf").write_text(SETTINGS)
    (folder / "pg_hba.conf").write_text(ACCESS)

    control = [*AS_ITS_USER, program("pg_ctl"), "--pgdata", str(folder), "--log", "/dev/null"]
    execute(*control, "start")
    execute(program("pgbench"), "--initialize", f"--scale={SCALE}", *address("127.0.0.1", SERVICE), "postgres")
    execute(*control, "stop")
    return folder


def address(host: str, port: int) -> list[str]:
    return [f"--host={host}", f"--port={port}", "--username=postgres"]


def command(arena: Arena, folder: Path, *settings: str, is_standby: bool = False) -> list[str]:
    prepare = f'chmod 755 "$0"; test -e "$0/postgres" || cp -a {template(arena)} "$0/postgres"'
    if is_standby:
        prepare += '; touch "$0/postgres/standby.signal"'

    server = [*AS_ITS_USER, program("postgres"), "-D", f"{folder}/postgres", *(f"--{setting}" for setting in settings)]
    return ["sh", "-ec", f'{prepare}; exec "$@"', str(folder), *server]


def silence(machine: Machine) -> str | None:
    ready = subprocess.run([program("pg_isready"), *address(machine.address, PUBLIC)], capture_output=True, text=True, check=False)
    return ready.stdout if ready.returncode else None


def lack_of_standbys(primary: Machine) -> str | None:
    query = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync' AND state = 'streaming'"
    count = execute(program("psql"), *address(primary.address, PUBLIC), "--no-align", "--tuples-only", "--command", query)
    return None if count == "2" else f"PostgreSQL has {count} synchronous standbys"


def transactions_per_second(door: Machine, clients: int, seconds: int, *flags: str) -> float:
    load = [f"--client={clients}", f"--time={seconds}", *flags]
    said = execute(program("pgbench"), "--no-vacuum", *load, *address(door.address, PUBLIC), "postgres")
    if not (rate := re.search(r"^tps = ([\d.]+)", said, re.MULTILINE)):
        raise Stuck(f"pgbench names no rate: {said}")
    return float(rate[1])


POSTGRES = Service(command, silence)
