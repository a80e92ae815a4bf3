"""Three ways to give a service a folder: a bare disk, GlusterFS, and standby-runner."""

import abc
import shutil
from pathlib import Path

from testbed.group import PUBLIC, SERVICE, Group, start_etcd
from testbed.machine import Machine
from testbed.waiting import wait

from . import gluster
from .arena import Arena, execute
from .services import LONG, Service, await_service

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
    server service 127.0.0.1:{SERVICE}
"""


class Contestant(abc.ABC):
    # The machine that runs the service, to which clients connect.
    door: Machine
    # The folders on the disks that hold the service's files.
    copies: list[Path]

    @abc.abstractmethod
    def start(self, row: str, service: Service) -> None:
        """Starts the service on an empty folder, and waits until it answers."""

    @abc.abstractmethod
    def stop(self) -> None:
        """Ends the service."""


class Relayed(Contestant):
    """The service on a folder of one machine, behind a plain TCP relay."""

    def __init__(self, door: Machine, folder: Path, stores: list[Path]) -> None:
        self.door, self._folder, self._stores = door, folder, stores
        settings = door.logs / f"{door.name}-haproxy.cfg"
        settings.write_text(RELAY)
        door.run("relay", "haproxy", "-db", "-f", str(settings))

    def start(self, row: str, service: Service) -> None:
        self.copies = [store / row for store in self._stores]
        execute(*self.door.inside, "mkdir", "-p", self._folder / row)
        self.door.run("service", *service(self._folder / row))
        await_service(self.door)

    def stop(self) -> None:
        self.door.terminate("service")


def bare(arena: Arena, name: str = "bare") -> Relayed:
    (machine,) = arena.machines(name, 1)
    return Relayed(machine, machine.disk / name, [machine.disk / name])


def glusterfs(arena: Arena) -> Relayed:
    machines, folder = arena.machines("gluster", 3), arena.memory / "gluster"
    return Relayed(machines[0], folder, gluster.mount_volume(machines, folder))


class Standby(Contestant):
    """Three runners with their default settings. Each row has a group and processes of its own."""

    def __init__(self, arena: Arena, program: Path) -> None:
        self.arena, self.machines = arena, arena.machines("standby", 3)
        # A build must not replace the program between two rows.
        self._program = Path(shutil.copy(program, arena.memory))
        start_etcd(self.machines, [arena.memory / f"{machine.name}.etcd" for machine in self.machines])

    def start(self, row: str, service: Service) -> None:
        self.group = Group(row, self._program, self.machines, self.arena.memory)
        self.copies = [self.group.data(machine) for machine in self.machines]
        self.group.start(service(self.group.mount))
        self.settle()

    def settle(self, seconds: float = 60) -> None:
        """Waits for three copies in sync, and for the service."""
        wait(self.group.trouble, lambda: [crash for machine in self.machines for crash in machine.crashed()], seconds, every=0.2)
        self.door = self.group.by_role()[0]
        await_service(self.door)

    def stop(self) -> None:
        for machine in self.machines:
            machine.kill("runner")
        for machine in self.machines:
            shutil.rmtree(self.group.state(machine))
