"""Three copies of a service behind spawn-proxy, and the loss of the primary."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from email.message import Message
from pathlib import Path
from typing import Any

# Seconds for each wait. Generous, because the test suite runs trials on a busy machine.
PATIENCE = 90


class Failure(Exception):
    """The trial did not go as it should."""


def same(found: object, expected: object) -> None:
    if found != expected:
        raise Failure(f"expected {expected!r}, found {found!r}")


def wait_for(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        if time.monotonic() > deadline:
            raise Failure(f"waited {PATIENCE} s for {what}")
        time.sleep(0.1)


def output(*command: str | Path) -> str:
    """Runs a program to its end, and returns what it printed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    if done.returncode != 0:
        raise Failure(f"{' '.join(map(str, command))} failed: {done.stderr}")
    return done.stdout.strip()


@dataclass(frozen=True)
class Answer:
    status: int
    headers: Message
    text: str

    def json(self) -> Any:
        return json.loads(self.text)


@dataclass(frozen=True)
class Client:
    """An HTTP client that follows no redirect and ignores the environment's proxies."""

    port: int

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def ask(self, method: str, target: str, body: object = None, headers: Mapping[str, str] | None = None) -> Answer:
        """Sends a string as it is, and any other body as JSON."""
        kind = "application/octet-stream" if isinstance(body, str) else "application/json"
        data = None if body is None else (body if isinstance(body, str) else json.dumps(body)).encode()
        sent = {"Content-Type": kind} if data else {}
        url = self.url + target.removeprefix(self.url)
        opener = urllib.request.OpenerDirector()
        opener.add_handler(urllib.request.HTTPHandler())
        with opener.open(urllib.request.Request(url, data, {**sent, **(headers or {})}, method=method), timeout=PATIENCE) as got:
            return Answer(got.status, got.headers, got.read().decode())

    def ok(self, method: str, target: str, body: object = None, headers: Mapping[str, str] | None = None) -> Answer:
        """As `ask`, but an error status fails the trial."""
        answer = self.ask(method, target, body, headers)
        if answer.status >= 400:
            raise Failure(f"{method} {target} got {answer.status}: {answer.text[:500]}")
        return answer

    def answers(self, target: str) -> bool:
        try:
            return self.ask("GET", target).status < 500
        except OSError:
            return False


# Uses again, for reads and writes, everything that a client was given.
Recall = Callable[[], None]


@dataclass(frozen=True)
class Service:
    profile: str
    title: str
    # Where it comes from: "debian", "pypi" or "conda", and the packages. The first has the version.
    source: str
    packages: Sequence[str]
    programs: Sequence[str]
    # What `work` does, for the manual.
    tried: str
    # Prepares a copy's folder, and returns the command that serves it on the port.
    command: Callable[[Path, int], Sequence[str | Path]]
    # Writes under the name that it is given. The folder is the client's own.
    work: Callable[[Client, str, Path], Recall]
    ready: str = "/"


def free_port() -> int:
    """A port that the system will not hand to anybody else for a minute, as it has a connection in TIME_WAIT."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
        server.accept()[0].close()
        return int(server.getsockname()[1])


def kill(process: subprocess.Popen[bytes]) -> None:
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def running(command: Sequence[str | Path], folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a server in a process group of its own, so that a kill also ends its workers."""
    with open(folder / "log", "wb") as log:
        process = subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    try:
        yield process
    finally:
        kill(process)


def await_start(process: subprocess.Popen[bytes], port: int, target: str) -> None:
    wait_for(f"an answer on port {port}", lambda: process.poll() is not None or Client(port).answers(target))
    if process.returncode is not None:
        raise Failure(f"the server for port {port} exited with {process.returncode}")


def listed(api: Client, what: str) -> Any:
    return api.ok("GET", what).json()["data"]["results"]


def primary(api: Client) -> int:
    return int(next(node["port"] for node in listed(api, "/nodes") if node.get("primary")))


def await_agreement(api: Client, ports: Sequence[int]) -> None:
    """Waits until these nodes have every write and serve clients. No node at all may be out of sync."""
    nodes = {f"127.0.0.1:{port}" for port in ports}

    def agreed() -> bool:
        queues = listed(api, "/queues")
        for queue in queues:
            if queue["state"] == "out-of-sync":
                raise Failure(f"{queue['node']} is out of sync: {queue['sync']['message']}")
        return nodes <= {each["node"] for each in queues if each["state"] == "flowing" and not each["pending"] and not each.get("sync")}

    wait_for("the nodes to agree", agreed)


def fail_over(service: Service, proxy: str, folder: Path, stack: contextlib.ExitStack) -> None:
    copies = {}
    for number in (1, 2, 3):
        home, port = folder / f"copy-{number}", free_port()
        home.mkdir()
        copies[port] = stack.enter_context(running(service.command(home, port), home))
    for port, process in copies.items():
        await_start(process, port, service.ready)

    client, api, home = Client(free_port()), Client(free_port()), folder / "proxy"
    home.mkdir()
    flags = [f"--profile={service.profile}", "--host=127.0.0.1", f"--port={client.port}", f"--api-port={api.port}"]
    flags += [f"--node=127.0.0.1:{port}" for port in copies]
    await_start(stack.enter_context(running([proxy, *flags], home)), api.port, "/nodes")
    await_agreement(api, list(copies))

    recalls = [service.work(client, "before", folder)]
    recalls[0]()
    await_agreement(api, list(copies))
    kill(copies.pop(primary(api)))
    recalls[0]()
    recalls.append(service.work(client, "after", folder))
    # Each survivor must be able to serve what either primary gave out.
    for port in copies:
        await_agreement(api, list(copies))
        api.ok("POST", f"/nodes/127.0.0.1/{port}/primary")
        same(primary(api), port)
        for recall in recalls:
            recall()
    await_agreement(api, list(copies))


def run(service: Service, proxy: str) -> None:
    """Runs the trial. A failure has the end of each server's log."""
    with tempfile.TemporaryDirectory(prefix="muster-trial-") as name, contextlib.ExitStack() as stack:
        folder = Path(name)
        # Apache gives up root before it opens its files.
        folder.chmod(0o711)
        try:
            fail_over(service, proxy, folder, stack)
        except (Failure, OSError, LookupError, ValueError, subprocess.TimeoutExpired) as error:
            logs = [f"--- {log.parent.name}\n{log.read_text(errors='replace')[-1500:]}" for log in sorted(folder.glob("*/log"))]
            raise Failure("\n".join([f"{type(error).__name__}: {error}", *logs])) from error
