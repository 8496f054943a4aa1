"""Three members with mutual TLS and continuous backup, and their clients."""

import ssl
import subprocess
import urllib.request
from pathlib import Path

from members import Members, output_of, run, spawn

MEMBERS = ("m1", "m2", "m3")


class Cluster(Members):
    def __init__(self, binary: str, folder: Path) -> None:
        super().__init__(binary, folder, scheme="https")
        self.certs, self.archive = folder / "certs", folder / "archive"
        self.archive.mkdir()
        run(binary, "cert", f"--dir={self.certs}", *(f"--member={name}" for name in MEMBERS))
        self.tls_files = {
            "ca_file": f"{self.certs}/ca.crt",
            "cert_file": f"{self.certs}/client-root.crt",
            "key_file": f"{self.certs}/client-root.key",
        }

    def start(self, name: str, *flags: str) -> None:
        files = f"{self.certs}/member-{name}"
        tls = (
            f"cert-file={files}.crt",
            f"key-file={files}.key",
            f"trusted-ca-file={self.certs}/ca.crt",
        )
        super().start(
            name,
            self.initial_cluster(*MEMBERS),
            *(f"--{side}{flag}" for side in ("", "peer-") for flag in tls),
            f"--backup-url=file://{self.archive}",
            "--backup-begin-again",
            "--backup-unencrypted",
            *flags,
        )

    def client(self, arguments: str) -> list[str]:
        """Returns a command for all running members."""
        ca, cert, key = self.tls_files.values()
        endpoints = ",".join(map(self.endpoint, self.processes))
        flags = [f"--endpoints={endpoints}", f"--cacert={ca}", f"--cert={cert}", f"--key={key}"]
        return [self.binary, *flags, *arguments.split()]

    def succeeds(self, arguments: str) -> bool:
        return output_of(*self.client(arguments)) is not None

    def start_client(self, arguments: str) -> subprocess.Popen[bytes]:
        return spawn(self.folder / "clients.log", *self.client(arguments))

    def page(self, name: str, path: str) -> str:
        ca, cert, key = self.tls_files.values()
        context = ssl.create_default_context(cafile=ca)
        context.load_cert_chain(cert, key)
        url = self.client_url(name) + path
        with urllib.request.urlopen(url, context=context, timeout=30) as response:
            return str(response.read(), "utf-8")

    def leader(self) -> str:
        return next(
            n for n in self.processes if "\netcd_server_is_leader 1\n" in self.page(n, "/metrics")
        )

    def renew_certificate(self, name: str, days: int) -> None:
        for ending in ("crt", "key"):
            (self.certs / f"member-{name}.{ending}").unlink()
        run(self.binary, "cert", f"--dir={self.certs}", f"--member={name}", f"--days={days}")

    def age_certificate(self, name: str) -> None:
        """Signs a member's certificate again, as one that was issued long ago and has 5 days left."""
        own, ca = self.certs / f"member-{name}", self.certs / "ca"
        request, settings, index = (self.folder / it for it in ("csr", "ca.conf", "index"))
        index.touch()
        settings.write_text(
            f"[ca]\ndefault_ca = own\n[own]\ndatabase = {index}\nnew_certs_dir = {self.folder}\n"
            "rand_serial = yes\ndefault_md = sha256\ncopy_extensions = copy\npolicy = names\n"
            "[names]\ncommonName = supplied\n"
        )
        run(
            "openssl", "req", "-new", "-key", f"{own}.key", "-subj", f"/CN={name}",
            "-addext", "subjectAltName=IP:127.0.0.1", "-out", request,
        )  # fmt: skip
        run(
            "openssl", "ca", "-batch", "-notext", "-config", settings, "-cert", f"{ca}.crt",
            "-keyfile", f"{ca}.key", "-startdate", "20200101000000Z", "-days", "5",
            "-in", request, "-out", f"{own}.crt",
        )  # fmt: skip
