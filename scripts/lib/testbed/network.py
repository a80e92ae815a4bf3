"""Hosts as network namespaces. The program's own namespace is their router, so its clients reach every host during a partition."""

import contextlib
import http.client
import os
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

AWAY = (OSError, http.client.HTTPException)


def ip(commands: Iterable[str], inside: Iterable[str] = ()) -> None:
    subprocess.run([*inside, "ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)


class Host:
    """A network namespace with one address, and the programs that run in it."""

    def __init__(self, name: str, number: int, logs: Path) -> None:
        self.name, self.address, self.logs = name, f"10.0.{number}.2", logs
        self.commands: dict[str, list[str]] = {}
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        # This process keeps the namespace while the host's programs are dead.
        self.keeper = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        namespace = f"/proc/{self.keeper.pid}/ns/net"
        while os.readlink(namespace) == os.readlink("/proc/self/ns/net"):
            time.sleep(0.005)
        self.inside = ["nsenter", f"--net={namespace}"]
        router = f"10.0.{number}.1"
        ip([f"link add name {name} type veth peer name eth0 netns {self.keeper.pid}"])
        ip([f"address add {router}/24 dev {name}", f"link set {name} up"])
        own = ["link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up"]
        ip([*own, f"route add default via {router}"], self.inside)

    def run(self, program: str, *command: str) -> None:
        self.commands[program] = list(command)
        self.revive(program)

    def kill(self, *programs: str) -> None:
        for program in programs or list(self.running):
            process = self.running.pop(program)
            process.kill()
            process.wait()

    def revive(self, *programs: str) -> None:
        """Starts these programs, or all that were killed."""
        for program in programs or self.commands.keys() - self.running.keys():
            with (self.logs / f"{self.name}-{program}.log").open("a") as log:
                self.running[program] = subprocess.Popen([*self.inside, *self.commands[program]], stdout=log, stderr=log)

    def crashed(self) -> list[str]:
        """The programs that ended without being killed."""
        ended = {program: process.poll() for program, process in self.running.items()}
        return [f"{program} on {self.name} exited with {code}" for program, code in ended.items() if code is not None]


def ask(host: Host, port: int, path: str, method: str = "GET", timeout: float = 5) -> tuple[int, str]:
    """Status and body, or 0 and the error."""
    try:
        with contextlib.closing(http.client.HTTPConnection(host.address, port, timeout=timeout)) as connection:
            connection.request(method, path)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
    except AWAY as error:
        return 0, repr(error)


class Router:
    """Forwards between the hosts. A partition drops packets silently, as a broken cable does."""

    def __init__(self) -> None:
        if [line for line in Path("/proc/net/route").read_text().splitlines()[1:] if line]:
            raise SystemExit("this needs an empty network namespace: run it through scripts/soak or scripts/bench")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        ip(["link set lo up"])
        self.rules: list[str] = []
        self.throttled: list[Host] = []

    def drop(self, senders: Sequence[Host], receivers: Sequence[Host], selector: str = "") -> None:
        """Drops the packets of one direction: all, or those that a selector of `ip rule` picks."""
        rules = [f"from {a.address} to {b.address} {selector} blackhole" for a in senders for b in receivers if a is not b]
        ip(f"rule add {rule}" for rule in rules)
        self.rules += rules

    def cut(self, side: Sequence[Host], others: Sequence[Host], selector: str = "") -> None:
        self.drop(side, others, selector)
        self.drop(others, side, selector)

    def throttle(self, receiver: Host, bytes_per_second: float) -> None:
        limit = ["tbf", "rate", f"{bytes_per_second:.0f}bps", "burst", "32k", "latency", "30ms"]
        subprocess.run(["tc", "qdisc", "add", "dev", receiver.name, "root", *limit], check=True)
        self.throttled.append(receiver)

    def restore(self) -> None:
        ip(f"rule del {rule}" for rule in self.rules)
        for host in self.throttled:
            subprocess.run(["tc", "qdisc", "del", "dev", host.name, "root"], check=True)
        self.rules, self.throttled = [], []
