"""Three machines, each with a standby-runner and a member of etcd: how they start, and what they say of themselves."""

import contextlib
import http.client
import json
import os
import subprocess
from pathlib import Path
from typing import Any

from .machine import Machine
from .network import AWAY, ask
from .waiting import PATIENCE, Stuck, wait

ETCD, ETCD_PEERS, RUNNERS, PUBLIC, SERVICE = 2379, 2380, 7160, 8000, 8080
FUSE_PROBE = "true </dev/fuse"


def start_etcd(machines: list[Machine], folders: list[Path], *flags: str) -> None:
    members = ",".join(f"{machine.name}=http://{machine.address}:{ETCD_PEERS}" for machine in machines)
    common = [f"--initial-cluster={members}", "--pre-vote", "--logger=zap", "--auto-compaction-retention=1m", *flags]
    for machine, folder in zip(machines, folders, strict=True):
        clients, peers = (f"http://{machine.address}:{port}" for port in (ETCD, ETCD_PEERS))
        urls = [f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}"]
        urls += [f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}"]
        machine.run("etcd", "etcd", f"--name={machine.name}", f"--data-dir={folder}", *urls, *common)
    wait(lambda: etcd_trouble(machines))


def etcd_trouble(machines: list[Machine]) -> str | None:
    for machine in machines:
        status, body = ask(machine, ETCD, "/health", timeout=0.5 * PATIENCE)
        if status != 200:
            return f"etcd on {machine.name} is not healthy: {body}"
    return None


def make_etcd_leader(machines: list[Machine], leader: Machine) -> None:
    def call(machine: Machine, path: str, body: dict[str, str]) -> dict[str, Any]:
        with contextlib.closing(http.client.HTTPConnection(machine.address, ETCD, timeout=5 * PATIENCE)) as connection:
            connection.request("POST", f"/v3/maintenance/{path}", json.dumps(body))
            return json.load(connection.getresponse())

    def not_leading() -> str | None:
        with contextlib.suppress(*AWAY, KeyError):
            status = call(leader, "status", {})
            if status["leader"] == status["header"]["member_id"]:
                return None
            # All but the leader refuse it.
            for machine in machines:
                call(machine, "transfer-leadership", {"targetID": status["header"]["member_id"]})
        return f"{leader.name} does not lead etcd"

    wait(not_leading, every=0.2)


class Group:
    def __init__(self, name: str, program: Path, machines: list[Machine], folder: Path) -> None:
        self.name, self.program, self.machines = name, program, machines
        self.mount, secret = folder / f"{name}.mount", folder / f"{name}.secret"
        self.mount.mkdir()
        secret.touch(0o600)
        secret.write_text(os.urandom(16).hex())
        self._store = ["--id", name, "--lock", "etcd://" + ",".join(f"{machine.address}:{ETCD}" for machine in machines)]
        self._secret = ["--secret-file", str(secret)]
        # What `status --json` printed last.
        self.said: dict[str, Any] = {}

    def state(self, machine: Machine) -> Path:
        return machine.disk / self.name

    def data(self, machine: Machine) -> Path:
        return self.state(machine) / "data"

    def start(self, service: list[str], *flags: str, seed: Path | None = None) -> None:
        first = self.machines[0]
        source = ["--from", str(seed)] if seed else []
        self._must("init", *source, "--state-dir", str(self.state(first)), on=first)
        common = [*self._store, *self._secret, "--mount", str(self.mount), "--port", f"0.0.0.0:{PUBLIC}=127.0.0.1:{SERVICE}", *flags]
        for machine in self.machines:
            own = ["--advertise", f"{machine.address}:{RUNNERS}", "--state-dir", str(self.state(machine))]
            machine.run("runner", str(self.program), "run", *common, *own, "--", *service)

    def upgrade(self, machine: Machine, program: Path) -> None:
        """Restarts a runner with another program, which also serves the commands from now on."""
        machine.terminate("runner")
        machine.run("runner", str(program), *machine.commands["runner"][1:])
        self.program = program

    def trouble(self) -> str | None:
        """Asks `status`. Returns why no machine may be lost now. The exit code alone decides, as it does in a user's script."""
        done = self._call("status", *self._secret, "--json")
        self.said = json.loads(done.stdout or "{}")
        if done.returncode == 0:
            return None
        return f"`status` exits with {done.returncode}: {json.dumps(self.said)} {done.stderr.strip()}"

    def row(self, machine: Machine) -> dict[str, Any]:
        """What the last `status` said of a machine."""
        return next((row for row in self.said.get("machines", []) if row["address"] == f"{machine.address}:{RUNNERS}"), {})

    def by_role(self) -> list[Machine]:
        """The primary that the last `status` named, then the others."""
        return sorted(self.machines, key=lambda machine: f"{machine.address}:{RUNNERS}" != self.said["primary"])

    def verify(self) -> None:
        """Has the copies compared now. It is no error if they differ."""
        self._call("verify", *self._secret)

    def switch_over(self) -> None:
        self._must("switchover", *self._secret)

    def failed_checks(self) -> list[str]:
        """The codes of those of the last `status`."""
        return [check["code"] for check in self.said.get("checks", []) if check["result"] == "failed"]

    def drill(self) -> None:
        self._must("drill", "--yes", *self._secret)

    def command(self, verb: str) -> list[str]:
        return [str(self.program), verb, *self._store, *self._secret]

    def follower_command(self, folder: Path) -> list[str]:
        machine = f"{self.machines[0].address}:{RUNNERS}"
        return [str(self.program), "backup", "--follow", str(folder), "--id", self.name, *self._secret, "--machine", machine]

    def _call(self, verb: str, *flags: str, on: Machine | None = None) -> subprocess.CompletedProcess[str]:
        command = [*(on.inside if on else []), str(self.program), verb, *self._store, *flags]
        try:
            return subprocess.run(command, capture_output=True, text=True, timeout=60 * PATIENCE, check=False)
        except subprocess.TimeoutExpired as error:
            raise Stuck(f"`{verb}` did not end in {error.timeout:.0f} s") from None

    def _must(self, verb: str, *flags: str, on: Machine | None = None) -> None:
        if (done := self._call(verb, *flags, on=on)).returncode != 0:
            raise Stuck(f"`{verb}` exits with {done.returncode}: {done.stderr.strip()}")
