"""Runs commands in the file system of the container image, in place of a container runtime."""

import json
import re
import shlex
from dataclasses import dataclass
from pathlib import Path

from manifest import find
from node import run

PACKAGING = Path("packaging/container")


@dataclass(frozen=True)
class Mount:
    source: Path
    target: str
    is_read_only: bool


class Image:
    def __init__(self, folder: Path, binary: str) -> None:
        self.root = folder / "image"
        # `.ci/nightly image` checks the licences.
        run([str(PACKAGING / "make-root"), binary, "LICENSE", str(self.root)])
        self.dockerfile = (PACKAGING / "Dockerfile").read_text()
        self.user = find(r"^USER (.*)", self.dockerfile)
        self.entrypoint = self.instruction("ENTRYPOINT")
        # Every container runtime provides these.
        (self.root / "proc").mkdir()
        (self.root / "dev").mkdir()
        (self.root / "dev/urandom").touch()
        (self.root / "dev/fd").symlink_to("/proc/self/fd")
        # Makes the resolver return every address of a name, as DNS does.
        (self.root / "etc/host.conf").write_text("multi on\n")
        self.write_hosts([])

    def instruction(self, name: str) -> list[str]:
        """Returns the command of an instruction in the Dockerfile."""
        return list(json.loads(find(rf"^{name} .*?(\[.*\])$", self.dockerfile)))

    def write_hosts(self, lines: list[str]) -> None:
        """Replaces /etc/hosts in all containers at once."""
        new = self.root / "etc/hosts.new"
        new.write_text("\n".join(["127.0.0.1 localhost", *lines, ""]))
        new.rename(self.root / "etc/hosts")

    def command(
        self, namespace: str, user: str, mounts: list[Mount], env: dict[str, str], args: list[str]
    ) -> list[str]:
        """Returns a command that runs `args` as process 1, with a read-only root file system."""
        root = str(self.root)
        steps = [
            ["mount", "--bind", "-o", "ro", root, root],
            ["mount", "-t", "proc", "proc", f"{root}/proc"],
            ["mount", "--bind", "/dev/urandom", f"{root}/dev/urandom"],
        ]
        for mount in mounts:
            target = Path(root + mount.target)
            target.mkdir(parents=True, exist_ok=True)
            access = "ro" if mount.is_read_only else "rw"
            steps.append(["mount", "--bind", "-o", access, str(mount.source), str(target)])
        variables = [f"{name}={value}" for name, value in env.items()]
        chroot = ["/usr/sbin/chroot", f"--userspec={user}", "--groups=", root]
        steps.append(["exec", "env", "-i", "PATH=/usr/local/bin", *variables, *chroot, *args])
        script = " && ".join(map(shlex.join, steps))
        return [
            "ip",
            "netns",
            "exec",
            namespace,
            "unshare",
            "--mount",
            "--pid",
            "--fork",
            "sh",
            "-c",
            script,
        ]


def expand(text: str, env: dict[str, str]) -> str:
    """Replaces `$(NAME)` as the kubelet does."""
    return re.sub(r"\$\((\w+)\)", lambda match: env.get(match[1], match[0]), text)
