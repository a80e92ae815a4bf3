"""A host that also has mounts, processes and a boot id of its own, so that it can be frozen and rebooted."""

import contextlib
import os
import signal
import subprocess
import uuid
from collections.abc import Iterable
from pathlib import Path

from .network import Host
from .waiting import Stuck, wait

# Process 1 ignores SIGCHLD, so the kernel reaps its orphans.
INIT = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && echo up && exec env --ignore-signal=CHLD sleep infinity'


def children(pid: int) -> list[int]:
    """Those of all its threads."""
    found: list[int] = []
    with contextlib.suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                found += map(int, (thread / "children").read_text().split())
    return found


def send(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class Machine(Host):
    """It sees the mounts that existed when it booted. Each entry of `running` is an nsenter that ends as its program does."""

    def __init__(self, name: str, number: int, logs: Path, disk: Path) -> None:
        super().__init__(name, number, logs)
        self.disk, self._network = disk, self.inside
        self._boot()

    def _boot(self) -> None:
        boot_id = self.logs / f"{self.name}.boot-id"
        boot_id.write_text(f"{uuid.uuid4()}\n")
        command = [*self._network, "unshare", "--pid", "--mount-proc", "--kill-child", "sh", "-c", INIT, str(boot_id)]
        self._unshare = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        assert self._unshare.stdout
        if (said := self._unshare.stdout.readline()) != b"up\n":
            raise Stuck(f"{self.name} does not boot: {said.decode()}")
        (self._init,) = children(self._unshare.pid)
        self.inside = ["nsenter", f"--target={self._init}", "--net", "--mount", "--pid"]

    def reboot(self) -> None:
        """Kills all programs, drops the machine's mounts, and changes its boot id. `revive` starts the programs again."""
        self.kill()
        send([self._init], signal.SIGKILL)
        self._unshare.communicate()
        self._boot()

    def pids(self, *programs: str) -> list[int]:
        """The main processes of these programs."""
        return [pid for program in programs for pid in children(self.running[program].pid)]

    def processes(self) -> list[int]:
        """All but process 1."""
        own, found = os.readlink(f"/proc/{self._init}/ns/pid"), []
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(OSError):
                if pid != self._init and os.readlink(f"/proc/{pid}/ns/pid") == own:
                    found.append(pid)
        return found

    def kill(self, *programs: str) -> None:
        """Kills these programs, or all, with whatever they started, as systemd does. Their mounts stay."""
        doomed = [self.running.pop(program) for program in programs or list(self.running)]

        def survivors() -> str | None:
            everything, spared = self.processes(), self.pids(*self.running)
            for pid in spared:
                spared.extend(children(pid))
            left = [pid for pid in everything if pid not in spared]
            send(left, signal.SIGKILL)
            waiting = [process.pid for process in doomed if process.poll() is None]
            send(waiting, signal.SIGCONT)
            return f"processes on {self.name} outlive SIGKILL: {left}" if left or waiting else None

        wait(survivors, every=0.01)

    def terminate(self, program: str, code: int = 0) -> None:
        """Sends SIGTERM, and waits for it to exit with this code."""
        send(self.pids(program), signal.SIGTERM)
        process = self.running.pop(program)
        wait(lambda: f"{program} on {self.name} outlives SIGTERM" if process.poll() is None else None, every=0.01)
        if process.returncode != code:
            raise Stuck(f"{program} on {self.name} exited with {process.returncode} after SIGTERM")

    def freeze(self, *programs: str) -> None:
        """Stops the main processes of these programs, or every process."""
        send(self.pids(*programs) if programs else self.processes(), signal.SIGSTOP)

    def wake(self) -> None:
        # nsenter stops when its child does.
        send([*self.processes(), *(process.pid for process in self.running.values())], signal.SIGCONT)
