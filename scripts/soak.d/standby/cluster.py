"""The three machines of the soak, kept running as systemd would keep them."""

import os
import random
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import disks
from service import GAUGES, WIDTH
from testbed.group import SERVICE, Group, start_etcd
from testbed.machine import Machine
from testbed.network import Router
from testbed.soak import Run
from testbed.waiting import Stuck, Trouble, wait

# A file that only gives a refill something to do.
BULK_BYTES = 4 << 20
LONGEST_EXCLUSION_SECONDS = 600
# Listens, never answers, and ends with its input.
SQUATTER = f"import socket, sys; port = socket.create_server(('127.0.0.1', {SERVICE})); print(flush=True); sys.stdin.read()"


class Cluster:
    def __init__(self, run: Run, expiry: float, first_program: Path, gated: bool, failover_keeps: str) -> None:
        self.run, self.expiry, self.router, self.random = run, expiry, Router(), random.Random(run.seed)
        self.gated = gated
        self.failover_keeps = failover_keeps
        self.machines: list[Machine] = []
        for number in (1, 2, 3):
            # etcd reserves 128 MiB of it.
            disks.make(disk := run.data / f"disk{number}", "360M")
            self.machines.append(Machine(f"machine{number}", number, run.logs, disk))
        self.group = Group("soak", first_program, self.machines, run.data)
        self._full: list[Machine] = []
        self._squatter: subprocess.Popen[bytes] | None = None
        self._hung: Machine | None = None
        self._safe: dict[Path, os.stat_result] = {}

    def start(self) -> None:
        start_etcd(self.machines, [machine.disk / "etcd" for machine in self.machines], "--heartbeat-interval=50", "--election-timeout=300")
        (seed := self.run.data / "seed").mkdir()
        (seed / "bulk").write_bytes(self.random.randbytes(BULK_BYTES))
        (seed / "gauges").mkdir()
        for number in range(GAUGES):
            (seed / "gauges" / str(number)).write_bytes(self.random.randbytes(WIDTH))

        script = Path(__file__).resolve().with_name("service.py")
        service_address = "127.0.0.1" if self.gated else "0.0.0.0"
        service = [sys.executable, "-S", str(script), str(self.group.mount), service_address, str(SERVICE)]
        # Older runners do not know that setting.
        flags = [] if self.failover_keeps == "all" else ["--failover-keeps", self.failover_keeps]
        if not self.gated:
            # `status` rightly fails for a port that bypasses the gate.
            flags += ["--ignore-unprotected", str(SERVICE)]
        self.group.start(service, "--expiry", f"{self.expiry * 1000:.0f}ms", *flags, seed=seed)

    def doors(self, machines: list[Machine]) -> list[list[Machine]]:
        """The sets of machines that must each serve clients. Without the gate, only the primary can."""
        return [[machine] for machine in machines] if self.gated else [machines]

    def copies(self) -> dict[str, Path]:
        return {machine.name: self.group.data(machine) for machine in self.machines}

    def write_back(self) -> None:
        """Notes that a power cut no longer takes what the files hold now."""
        self._safe = {path: facts for data in self.copies().values() for path, facts in disks.unsynced_files(data).items()}

    def cut_power(self, *machines: Machine) -> None:
        # None may see the others go.
        for machine in machines:
            machine.freeze()
        cut_at = time.time()

        for machine in machines:
            machine.reboot()
            disks.damage(self.group.data(machine), self._safe, cut_at, self.random)

    def wipe(self, machine: Machine) -> None:
        machine.reboot()
        shutil.rmtree(self.group.state(machine))

    def fill_disk(self, machine: Machine) -> None:
        self._full.append(machine)
        disks.fill(machine.disk / "ballast")

    def _free_disks(self) -> None:
        for machine in self._full:
            (machine.disk / "ballast").unlink()

        for machine in self._full:
            # It may have ended for lack of space, or be about to.
            if "etcd" in machine.running and "no space left" in (self.run.logs / f"{machine.name}-etcd.log").read_text()[-10_000:]:
                machine.kill("etcd")
        self._full = []

    def take_service_port(self, machine: Machine) -> None:
        """Returns once another program listens where the service would."""
        command = [*machine.inside, sys.executable, "-S", "-c", SQUATTER]
        self._squatter = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

        assert self._squatter.stdout
        if not self._squatter.stdout.readline():
            raise Stuck(f"the service's port on {machine.name} cannot be taken")

    def _free_service_port(self) -> None:
        if self._squatter:
            self._squatter.communicate()
        self._squatter = None

    def hang_disk(self, machine: Machine) -> None:
        self._hung = machine
        disks.freeze(machine.disk)

    def thaw(self) -> None:
        if self._hung:
            disks.thaw(self._hung.disk)
        self._hung = None

    def copy_state(self, machine: Machine) -> Path:
        """Copies the state directory, whether or not a runner is changing it."""
        snapshot = self.run.data / "snapshot"
        shutil.rmtree(snapshot, ignore_errors=True)

        disks.copy_over(self.group.state(machine), snapshot)
        return snapshot

    def take_snapshot(self, machine: Machine) -> Path:
        """Copies the state directory while the runner is stopped."""
        machine.terminate("runner")
        snapshot = self.copy_state(machine)
        machine.revive("runner")
        return snapshot

    def times_logged(self, text: str) -> int:
        logs = [self.run.logs / f"{machine.name}-runner.log" for machine in self.machines]
        return sum(log.read_text().count(text) for log in logs)

    def service_starts(self) -> int:
        return self.times_logged("the service has started")

    def restore(self) -> None:
        self.thaw()
        self.router.restore()
        self._free_disks()
        self._free_service_port()

        for machine in self.machines:
            machine.wake()
            machine.revive()

    def _tend(self) -> list[str]:
        """Keeps a full disk full, and restarts runners that their guard killed. Returns all other exits."""
        for machine in self._full:
            disks.fill(machine.disk / "ballast")
        for machine in self.machines:
            if "runner" in machine.running and machine.running["runner"].poll() == -signal.SIGKILL:
                self.run.counts["runners restarted after SIGKILL"] += 1
                machine.kill("runner")
                machine.revive("runner")
        crashes = [(machine, crash) for machine in self.machines for crash in machine.crashed()]
        return [crash for machine, crash in crashes if not (machine in self._full and crash.startswith("etcd"))]

    def wait(self, trouble: Trouble, every: float = 0.05) -> None:
        wait(trouble, self._tend, 40 + 5 * self.expiry, every)

    def linger(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.wait(lambda: "time is left" if time.monotonic() < end else None)

    def settle(self) -> None:
        """Waits until `status` exits with 0. A wait for anything else would hide that it does so too early."""
        try:
            self.wait(self.group.trouble, every=0.15)
        except Stuck:
            if not any(self._is_kept_out(machine) for machine in self.machines):
                raise
            self.run.counts["long exclusions waited for"] += 1
            wait(self.group.trouble, self._tend, LONGEST_EXCLUSION_SECONDS, every=0.15)

    def drill_if_advised(self) -> None:
        """After a start has failed, `status` fails until that machine has started the service, even if the cause is gone."""

        def other_trouble() -> str | None:
            trouble = self.group.trouble()
            return None if self.group.failed_checks() == ["starts_succeed"] else trouble

        self.wait(other_trouble, every=0.15)
        if self.group.failed_checks():
            self.run.counts["drills after a failed start"] += 1
            self.group.drill()

    def _is_kept_out(self, machine: Machine) -> bool:
        """A standby that is slow again and again is meant to stay out for longer than the soak usually waits."""
        return any("is kept out for a while" in problem for problem in self.group.row(machine).get("problems", []))

    def abort_mounts(self) -> None:
        """The end of the namespaces kills each runner together with its watchdog. One that is stuck in its mount would never end."""
        for machine in self.machines:
            # This aborts a mount even if it then finds it busy, and most machines have none.
            command = [*machine.inside, "umount", "--force", "--no-canonicalize", str(self.group.mount)]
            subprocess.run(command, capture_output=True, check=False)

    def keep_states(self, folder: Path) -> None:
        """Copies the runners' directories, which would vanish with the namespaces."""
        folder.mkdir()
        for machine in self.machines:
            subprocess.run(["cp", "-a", self.group.state(machine), folder / machine.name], check=False)
