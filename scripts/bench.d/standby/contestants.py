"""The ways to run a service: on a bare disk, on GlusterFS, under standby-runner, and with PostgreSQL's own replication."""

import abc
import shutil
from pathlib import Path

from testbed.group import PUBLIC, SERVICE, Group, start_etcd
from testbed.machine import Machine
from testbed.waiting import wait

from . import gluster, postgres
from .arena import Arena, execute
from .services import LONG, Service

RELAY = f"""
global
    maxconn 200
listen relay
    mode tcp
    bind :{PUBLIC}
    retries 0
    timeout connect 5s
    timeout client {LONG}s
    timeout server {LONG}s
    server service {{host}}:{SERVICE}
"""


def start_relay(machine: Machine, host: str) -> None:
    settings = machine.logs / f"{machine.name}-haproxy.cfg"
    settings.write_text(RELAY.format(host=host))
    machine.run("relay", "haproxy", "-db", "-f", str(settings))


class Contestant(abc.ABC):
    machines: list[Machine]
    # The machine that runs the service, to which clients connect.
    door: Machine
    # Another machine that passes clients on to the service.
    far_door: Machine
    # The folders on the disks that hold the service's files.
    copies: list[Path]

    @abc.abstractmethod
    def start(self, row: str, service: Service) -> None:
        """Starts the service on an empty folder, and waits until it answers."""

    @abc.abstractmethod
    def stop(self) -> None:
        """Ends the service."""

    def can_run(self, service: Service) -> bool:
        return True

    def trouble(self) -> str | None:
        """Why it lacks one of its copies now."""
        return None


class Relayed(Contestant):
    """The service on a folder of one machine, behind a plain TCP relay."""

    def __init__(self, arena: Arena, machines: list[Machine], folder: Path, stores: list[Path]) -> None:
        self.arena = arena
        self.machines = machines
        self.door = door = machines[0]
        self._folder = folder
        self._stores = stores
        start_relay(door, "127.0.0.1")

    def start(self, row: str, service: Service) -> None:
        self.copies = [store / row for store in self._stores]
        self._row_folder = self._folder / row
        execute(*self.door.inside, "mkdir", "-p", self._row_folder)
        self.door.run("service", *service.command(self.arena, self._row_folder))
        service.wait_at(self.door)

    def stop(self) -> None:
        self.door.terminate("service")
        execute(*self.door.inside, "rm", "-rf", self._row_folder)


def bare(arena: Arena, name: str = "bare") -> Relayed:
    (machine,) = arena.machines(name, 1)
    return Relayed(arena, [machine], machine.disk / name, [machine.disk / name])


def haproxy(arena: Arena) -> Relayed:
    """One copy, with a second HAProxy on another machine that connects straight to the service."""
    door, far_door = arena.machines("haproxy", 2)
    contestant = Relayed(arena, [door, far_door], door.disk / "haproxy", [door.disk / "haproxy"])
    contestant.far_door = far_door
    start_relay(far_door, door.address)
    return contestant


def glusterfs(arena: Arena) -> Relayed:
    machines, folder = arena.machines("gluster", 3), arena.memory / "gluster"
    return Relayed(arena, machines, folder, gluster.mount_volume(machines, folder))


class OwnReplication(Relayed):
    """PostgreSQL with two synchronous standbys. A commit returns when all three have synced its log."""

    def __init__(self, arena: Arena) -> None:
        machines = arena.machines("postgres", 3)
        super().__init__(arena, machines, machines[0].disk / "own", [])

    def can_run(self, service: Service) -> bool:
        return service is postgres.POSTGRES

    def start(self, row: str, service: Service) -> None:
        for machine in self.machines:
            folder = machine.disk / "own" / row
            folder.mkdir(parents=True)
            is_standby = machine is not self.door
            setting = f"primary_conninfo=host={self.door.address} port={SERVICE}" if is_standby else "synchronous_standby_names=2 (*)"
            machine.run("service", *postgres.command(self.arena, folder, setting, is_standby=is_standby))

        service.wait_at(self.door)
        wait(self.trouble, self.door.crashed, 60, every=0.2)

    def stop(self) -> None:
        for machine in self.machines:
            machine.terminate("service")
            shutil.rmtree(machine.disk / "own")

    def trouble(self) -> str | None:
        return postgres.lack_of_standbys(self.door)


class Standby(Contestant):
    """Three runners with their default settings, except for `flags`. Each row has a group and processes of its own."""

    def __init__(self, arena: Arena, program: Path, name: str = "standby", *flags: str) -> None:
        self.arena = arena
        self.machines = arena.machines(name, 3)
        self._name = name
        # The services listen on all addresses, because the peers reach them from other machines.
        self._flags = (f"--ignore-unprotected={SERVICE}", *flags)
        # A build must not replace the program between two rows.
        self._program = Path(shutil.copy(program, arena.memory / f"{name}-runner"))
        start_etcd(self.machines, [arena.memory / f"{machine.name}.etcd" for machine in self.machines])

    def start(self, row: str, service: Service) -> None:
        self.group = Group(f"{self._name}-{row}", self._program, self.machines, self.arena.memory)
        self.copies = [self.group.data(machine) for machine in self.machines]
        self._service = service
        self.group.start(service.command(self.arena, self.group.mount), *self._flags)
        self.settle()

    def trouble(self) -> str | None:
        return self.group.trouble()

    def settle(self, seconds: float = 60) -> None:
        """Waits for three copies in sync, and for the service."""
        wait(self.group.trouble, lambda: [crash for machine in self.machines for crash in machine.crashed()], seconds, every=0.2)
        self.door, self.far_door, _ = self.group.by_role()
        self._service.wait_at(self.door)

    def stop(self) -> None:
        for machine in self.machines:
            machine.kill("runner")
        for machine in self.machines:
            shutil.rmtree(self.group.state(machine))
