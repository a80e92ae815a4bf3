"""Three standby-runners on loopback, each on a simulated machine."""

import json
import secrets
import shlex
import shutil
from pathlib import Path

from checks import Failure, expect_equal, wait_for
from client import Client
from namespaces import in_namespaces, kill_namespace
from processes import Command, Process, free_port, output, run, start
from service import Service, runtime_directory


def in_home(command: Command, home: Path) -> Command:
    """Wraps a service's command so that its state ends up in `home`, and its temporary files do not."""
    return ["env", f"--chdir={home}", f"HOME={home}", f"TMPDIR={runtime_directory(home)}", *command]


class Machine:
    """A runner with processes and mounts of its own, so that the service has the same path on every machine."""

    def __init__(self, name: str, mount: Path) -> None:
        self.name = name
        self.mount = mount
        self.directory = mount.parent
        self.state = self.directory / name
        self.address = f"127.0.0.1:{free_port()}"
        self.client = Client(free_port())
        self.process: Process | None = None

    def start(self, runner: Command, service_port: int, service_command: Command) -> None:
        flags = [f"--advertise={self.address}", f"--state-dir={self.state}", f"--mount={self.mount}"]
        flags.append(f"--port=127.0.0.1:{self.client.port}=127.0.0.1:{service_port}")

        # All machines see this host's disk. If the service could keep state there, it would survive without being mirrored.
        directory = shlex.quote(str(self.directory))
        setup = [f"mount --bind {directory} {directory}", "mount -o remount,bind,ro /"]
        for private in (Path("/dev/shm"), runtime_directory(self.mount)):
            setup.append(f"mount -t tmpfs tmpfs {shlex.quote(str(private))}")

        command = in_namespaces([*runner, *flags, "--", *service_command], setup)
        self.process = start(command, Path("/"), self.directory / f"{self.name}.log")

    def kill(self) -> None:
        """Kills the runner and the service at once. The state directory stays."""
        if self.process:
            kill_namespace(self.process)
            self.process = None

    def is_running(self) -> bool:
        """Fails the trial if the runner has exited without being killed."""
        if self.process and self.process.poll() is not None:
            raise Failure(f"the runner of {self.name} exited with {self.process.returncode}")

        return self.process is not None


class Group:
    def __init__(self, service: Service, runner: str, directory: Path) -> None:
        """Creates the group from the service's initial files, but starts no machine."""
        self.runner = runner
        # The trial measures what such a service loses.
        self.overrides = ["--ignore-memory"] if service.kept_in_memory else []

        locks = directory / "locks"
        locks.mkdir()
        secret = directory / "secret"
        secret.touch(mode=0o600)
        secret.write_text(secrets.token_hex(32))
        self.flags = ["--id=trial", f"--lock=file:{locks}", f"--secret-file={secret}"]

        # The initial files are made at the mount point, because configuration files contain their own path.
        mount = directory / "service"
        mount.mkdir()
        self.service_port = free_port()
        self.service_command = in_home(service.command(mount, self.service_port), mount)
        initial_files = mount.rename(directory / "initial")
        mount.mkdir()

        self.machines = [Machine(f"machine-{number}", mount) for number in (1, 2, 3)]
        output(runner, "init", *self.flags, f"--state-dir={self.machines[0].state}", f"--from={initial_files}")
        shutil.rmtree(initial_files)

    def start(self, machine: Machine) -> None:
        machine.start([self.runner, "run", *self.flags, *self.overrides], self.service_port, self.service_command)

    def await_sync(self) -> Machine:
        """Waits until exactly the running machines are in sync, and returns the primary.

        `status` must exit with 0 if all three run, and with 1 otherwise.
        """
        primary = None

        def in_sync() -> bool:
            nonlocal primary
            running = {machine.address: machine for machine in self.machines if machine.is_running()}
            expected_code = 0 if len(running) == len(self.machines) else 1

            status = run(self.runner, "status", *self.flags, "--json")
            if status.returncode != expected_code or not status.stdout:
                return False

            report = json.loads(status.stdout)
            primary = running.get(report["primary"])
            synced = {row["address"] for row in report["machines"] if row["in_sync"]}
            return primary is not None and synced == running.keys()

        try:
            wait_for("the running machines to be in sync", in_sync)
        except Failure as failure:
            status = run(self.runner, "status", *self.flags)
            raise Failure(f"{failure}; status exits with {status.returncode}:\n{status.stdout}{status.stderr}") from failure

        assert primary is not None
        return primary

    def verify(self) -> None:
        """Fails unless both standbys equal the primary. `verify` also exits with 0 if it could compare only one."""
        report = output(self.runner, "verify", *self.flags)
        expect_equal(report.count("equals the primary."), len(self.machines) - 1)
