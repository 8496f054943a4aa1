"""Builds the Dockerfile and runs its containers with buildah, which needs no engine."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from container import Root
from members import output_of, run, spawn, wait_until

# Stands in for cargo and rustup in the first stage, with the results of the host's cargo.
CARGO = """#!/bin/sh
case "$*" in
    "xtask binary") install -D /prebuilt/raft-kv target/dist/raft-kv ;;
    "component add llvm-tools") ;;
    "xtask licences") cat /prebuilt/licences ;;
    *) echo "tests/image/image.py does not know: cargo $*" >&2; exit 1 ;;
esac
"""


class Image:
    def __init__(
        self, folder: Path, binary: Path, licences: Path, stage: str, source: Path = Path()
    ) -> None:
        """Builds a stage of the Dockerfile of the checkout `source`."""
        self.folder = folder
        os.environ.update(BUILDAH_ISOLATION="chroot", TMPDIR=str(folder))
        storage = (f"--root={folder}/storage", f"--runroot={folder}/state", "--storage-driver=vfs")
        self.buildah = ("buildah", *storage)
        self.create_builder()
        prebuilt = {binary: "/prebuilt/raft-kv", licences: "/prebuilt/licences", "/usr": "/usr"}
        # OCI's format has no HEALTHCHECK.
        run(
            *(*self.buildah, "build", "--pull-never", "--format=docker", "--from=builder"),
            *(f"--volume={path}:{target}:ro" for path, target in prebuilt.items()),
            f"--file={source}/packaging/container/Dockerfile",
            *(f"--target={stage}", "--tag=raft-kv", source),
        )
        inspected = json.loads(run(*self.buildah, "inspect", "--type=image", "raft-kv"))
        self.config = inspected["Docker"]["config"]
        self.container = run(*self.buildah, "from", "--pull-never", "raft-kv").strip()
        self.root = Path(run(*self.buildah, "mount", self.container).strip())

    def create_builder(self) -> None:
        """Replaces the first stage's base, which needs a registry. The build mounts /usr in it."""
        container = run(*self.buildah, "from", "scratch").strip()
        root = Path(run(*self.buildah, "mount", container).strip())
        for name in ("bin", "lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
        for name in ("etc/ssl/certs", "opt"):
            (root / name).mkdir(parents=True)
        shutil.copy("/etc/ssl/certs/ca-certificates.crt", root / "etc/ssl/certs")
        (root / "opt/cargo").write_text(CARGO)
        (root / "opt/cargo").chmod(0o755)
        (root / "opt/rustup").symlink_to("cargo")
        run(*self.buildah, "config", "--env=PATH=/opt:/usr/bin", container)
        run(*self.buildah, "commit", "--quiet", container, "builder")

    def as_root(self) -> Root:
        """Returns the files and settings, which must not have run a container yet."""
        entry_point, command = self.config["Entrypoint"], self.config["Cmd"] or []
        return Root(self.root, entry_point, command, self.config["WorkingDir"] or "/")

    def volume(self, name: str, target: str) -> str:
        """Returns the option for a named volume, which begins as a copy of the image's folder."""
        if not (self.folder / name).exists():
            run("cp", "--archive", f"{self.root}{target}", self.folder / name)
        return f"--volume={self.folder / name}:{target}"

    def exec_command(self, words: Sequence[str], options: Sequence[str] = ()) -> list[str]:
        """Returns the equivalent of `docker exec`, which bypasses the entry point."""
        return [*self.buildah, "run", *options, self.container, "--", *words]

    def command(self, arguments: str, options: Sequence[str] = ()) -> list[str]:
        """Returns the equivalent of `docker run`."""
        words = arguments.split() or self.config["Cmd"] or []
        return self.exec_command([*self.config["Entrypoint"], *words], options)

    def is_healthy(self, options: Sequence[str] = ()) -> bool:
        """Runs the image's check, or else the usual one of Compose files."""
        own = self.config.get("Healthcheck", {}).get("Test", [])[1:]
        return (
            output_of(*self.exec_command(own or ["etcdctl", "endpoint", "health"], options))
            is not None
        )

    @contextmanager
    def member(self, arguments: str, *options: str) -> Iterator[None]:
        """Runs a member from its first passed health check to a clean exit at SIGTERM."""
        log = self.folder / "member.log"
        process = spawn(log, *self.command(arguments, options))
        variables = ("--env=ETCDCTL_", "--env=ETCD_ROOT_PASSWORD=")

        def has_started() -> bool:
            assert process.poll() is None, f"the member exited: {log.read_text()[-500:]}"
            return self.is_healthy([it for it in options if it.startswith(variables)])

        wait_until(f"  {arguments or 'the default command'} is healthy", has_started)
        yield
        os.kill(innermost(process), signal.SIGTERM)
        assert process.wait(90) == 0, f"{arguments!r} did not stop cleanly at SIGTERM"


def innermost(process: subprocess.Popen[bytes]) -> int:
    """Returns the ID of the container's process, which runs below several of buildah's."""
    last = process.pid
    while children := "".join(
        path.read_text() for path in Path(f"/proc/{last}/task").glob("*/children")
    ).split():
        last = int(children[0])
    return last
