"""Starts members on loopback, runs programs, and waits for conditions."""

import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path


class Members:
    """The members of one cluster. The member NAME has its data in `folder`, beside NAME.log."""

    def __init__(
        self, binary: str, folder: Path, scheme: str = "http", subcommand: str = "server"
    ) -> None:
        self.binary, self.folder, self.scheme, self.subcommand = binary, folder, scheme, subcommand
        # The members that were started and not killed.
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        # The client and the peer address of each member.
        self.addresses: dict[str, tuple[str, str]] = {}
        # Sockets that are bound but do not listen. They keep other programs off the members' ports.
        self.reserved: list[socket.socket] = []

    def reserve_address(self) -> str:
        self.reserved.append(socket.socket())
        self.reserved[-1].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reserved[-1].bind(("127.0.0.1", 0))
        return f"127.0.0.1:{self.reserved[-1].getsockname()[1]}"

    def addresses_of(self, name: str) -> tuple[str, str]:
        """Returns a member's client and peer address, which it keeps across restarts."""
        if name not in self.addresses:
            self.addresses[name] = (self.reserve_address(), self.reserve_address())
        return self.addresses[name]

    def endpoint(self, name: str) -> str:
        return self.addresses_of(name)[0]

    def client_url(self, name: str) -> str:
        return f"{self.scheme}://{self.endpoint(name)}"

    def peer_url(self, name: str) -> str:
        return f"{self.scheme}://{self.addresses_of(name)[1]}"

    def initial_cluster(self, *names: str) -> str:
        """Returns the flag with which these members found a cluster."""
        return "--initial-cluster=" + ",".join(f"{name}={self.peer_url(name)}" for name in names)

    def identity(self, name: str) -> list[str]:
        """Returns the flags from which a founder's ID derives, apart from the cluster's."""
        return [f"--name={name}", f"--initial-advertise-peer-urls={self.peer_url(name)}"]

    def start(self, name: str, *flags: str, listen_url: str = "", advertised_url: str = "") -> None:
        """Starts or restarts a member, and does not wait until it serves.

        `listen_url` and `advertised_url` are for clients, and default to the member's client URL.
        """
        self.processes[name] = spawn(
            self.folder / f"{name}.log",
            self.binary,
            self.subcommand,
            *self.identity(name),
            f"--data-dir={self.folder / name}",
            f"--listen-client-urls={listen_url or self.client_url(name)}",
            f"--advertise-client-urls={advertised_url or self.client_url(name)}",
            f"--listen-peer-urls={self.peer_url(name)}",
            *flags,
        )

    def stop(self, name: str) -> None:
        """Shuts a member down gracefully, and waits until it has exited."""
        process = self.processes.pop(name)
        process.terminate()
        process.wait(120)

    def kill(self, *names: str) -> None:
        for name in names:
            process = self.processes.pop(name)
            process.kill()
            process.wait()


def run(*command: str | Path) -> str:
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def output_of(*command: str | Path) -> str | None:
    """Returns the output of a command without surrounding space, or `None` if it fails."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    return done.stdout.strip() if done.returncode == 0 else None


def spawn(log: Path, *command: str | Path) -> subprocess.Popen[bytes]:
    """Starts a program that appends its output to `log`."""
    with open(log, "ab") as output:
        return subprocess.Popen(command, stdout=output, stderr=output)


def wait_until(what: str, condition: Callable[[], object], seconds: float = 120) -> None:
    """Polls a condition, and prints how long it took to become true."""
    began = time.monotonic()
    while not condition():
        assert time.monotonic() - began < seconds, f"timed out after {seconds} s: {what}"
        time.sleep(0.2)
    print(f"{what} after {time.monotonic() - began:.1f} s")
