"""Three members with mutual TLS and continuous backup, and their clients."""

import ssl
import subprocess
import urllib.request
from pathlib import Path

from programs import run, spawn

MEMBERS = (1, 2, 3)


def address_of(number: int) -> str:
    return f"127.0.0.1:{number}2379"


class Cluster:
    def __init__(self, binary: str, folder: Path) -> None:
        self.binary, self.folder = binary, folder
        self.certs, self.archive = folder / "certs", folder / "archive"
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.archive.mkdir()
        run(binary, "cert", f"--dir={self.certs}", *(f"--member=m{n}" for n in MEMBERS))
        self.tls_files = {
            "ca_file": f"{self.certs}/ca.crt",
            "cert_file": f"{self.certs}/client-root.crt",
            "key_file": f"{self.certs}/client-root.key",
        }

    def start(self, number: int, *flags: str) -> None:
        name = f"m{number}"
        client, peer = f"https://{address_of(number)}", f"https://127.0.0.1:{number}2380"
        files = f"{self.certs}/member-{name}"
        tls = (
            f"cert-file={files}.crt",
            f"key-file={files}.key",
            f"trusted-ca-file={self.certs}/ca.crt",
        )
        self.processes[number] = spawn(
            self.folder / f"{name}.log", self.binary, "server",
            f"--name={name}", f"--data-dir={self.folder / name}",
            f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            "--initial-cluster=" + ",".join(f"m{n}=https://127.0.0.1:{n}2380" for n in MEMBERS),
            *(f"--{side}{flag}" for side in ("", "peer-") for flag in tls),
            f"--backup-url=file://{self.archive}", *flags,
        )  # fmt: skip

    def kill(self, number: int) -> None:
        process = self.processes.pop(number)
        process.kill()
        process.wait()

    def client(self, arguments: str) -> list[str]:
        """Returns a command for all running members."""
        ca, cert, key = self.tls_files.values()
        endpoints = ",".join(map(address_of, self.processes))
        flags = [f"--endpoints={endpoints}", f"--cacert={ca}", f"--cert={cert}", f"--key={key}"]
        return [self.binary, *flags, *arguments.split()]

    def succeeds(self, arguments: str) -> bool:
        return (
            subprocess.run(self.client(arguments), capture_output=True, timeout=60).returncode == 0
        )

    def start_client(self, arguments: str) -> subprocess.Popen[bytes]:
        return spawn(self.folder / "clients.log", *self.client(arguments))

    def page(self, number: int, path: str) -> str:
        ca, cert, key = self.tls_files.values()
        context = ssl.create_default_context(cafile=ca)
        context.load_cert_chain(cert, key)
        url = f"https://{address_of(number)}{path}"
        with urllib.request.urlopen(url, context=context, timeout=30) as response:
            return str(response.read(), "utf-8")

    def leader(self) -> int:
        return next(
            n for n in self.processes if "\netcd_server_is_leader 1\n" in self.page(n, "/metrics")
        )

    def renew_certificate(self, number: int, days: int) -> None:
        for ending in ("crt", "key"):
            (self.certs / f"member-m{number}.{ending}").unlink()
        run(self.binary, "cert", f"--dir={self.certs}", f"--member=m{number}", f"--days={days}")
