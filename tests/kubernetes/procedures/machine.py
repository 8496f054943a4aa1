"""A control plane node with its own root directory, in which commands use their real paths.

Whatever `kubeadm reset` deletes lies below that root. The host's programs are mounted read-only,
and only in the test's mount namespace.
"""

import re
import shutil
import subprocess
from pathlib import Path

import network
from checks import require, wait_until
from node import run

UNIT = Path("packaging/systemd")
USER_ID = 2379
ENVIRONMENT = ("PATH=/opt/bin:/usr/sbin:/usr/bin", "HOME=/root")


class Machine:
    def __init__(self, folder: Path, number: int, programs: dict[str, str]) -> None:
        """`programs` has the path on the host of each further command."""
        self.name, self.address = f"cp{number}", f"{network.SUBNET}.{number}"
        self.root = folder / self.name
        self.member: subprocess.Popen[bytes] | None = None
        network.create_namespace(self.name, self.address)
        network.ip(f"-netns {self.name} route add default via {network.SUBNET}.254")
        for name in ("etc/raft-kv", "root", "run", "tmp", "var/lib", "proc"):
            (self.root / name).mkdir(parents=True)
        for name in ("bin", "lib", "lib64", "sbin"):
            (self.root / name).symlink_to(f"usr/{name}")
        for name in ("usr", "etc/alternatives", "dev/null", "dev/urandom"):
            self.mount(f"/{name}", name)
        run(["mount", "-t", "proc", "proc", str(self.root / "proc")])
        # No service manager runs; `start_member` takes its place.
        for name, path in (programs | {"systemctl": "/usr/bin/true"}).items():
            self.mount(path, f"opt/bin/{name}")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{self.address} {self.name}\n")
        self.write("/etc/passwd", f"root:x:0:0:::\nraft-kv:x:{USER_ID}:{USER_ID}:::\n")
        self.write("/etc/group", f"root:x:0:\nraft-kv:x:{USER_ID}:\n")

    def mount(self, source: str, path: str) -> None:
        target = self.root / path
        target.parent.mkdir(parents=True, exist_ok=True)
        if Path(source).is_dir():
            target.mkdir()
        else:
            target.touch()
        run(["mount", "--bind", "-o", "ro", source, str(target)])

    def path(self, path: str) -> Path:
        return self.root / path.removeprefix("/")

    def write(self, path: str, text: str) -> None:
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(text)

    def command(self, words: list[str], user_id: int = 0) -> list[str]:
        return [
            *("ip", "netns", "exec", self.name, "unshare", "--uts"),
            *("sh", "-c", f'hostname {self.name} && exec "$@"', "sh"),
            *("chroot", f"--userspec={user_id}:{user_id}", str(self.root)),
            *("env", "--ignore-environment", "--chdir=/root", *ENVIRONMENT, *words),
        ]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        command = self.command(["bash", "-euo", "pipefail", "-c", script])
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=400
        )
        with (self.root / "commands.log").open("a") as log:
            log.write(f"$ {script}\n{done.stdout}{done.stderr}")
        return done

    def shell(self, script: str) -> str:
        """Runs commands as root in /root, and returns their output."""
        done = self.attempt(script)
        require(done.returncode == 0, f"{self.name}: {script} failed: {done.stdout}{done.stderr}")
        return done.stdout

    def spawn(self, name: str, words: list[str], user_id: int = 0) -> subprocess.Popen[bytes]:
        with (self.root / f"{name}.log").open("ab") as log:
            return subprocess.Popen(self.command(words, user_id), stdout=log, stderr=log)

    def start_member(self) -> None:
        """Runs the unit's script as the unit's user, with its variables and state directory."""
        state = self.path("/var/lib/raft-kv")
        state.mkdir(exist_ok=True)
        state.chmod(0o700)
        shutil.chown(state, USER_ID, USER_ID)
        variables = re.findall("^Environment=(.*)", (UNIT / "raft-kv.service").read_text(), re.M)
        variables += self.path("/etc/raft-kv/raft-kv.env").read_text().splitlines()
        script = (UNIT / "start").read_text().replace("/usr/bin/raft-kv", "raft-kv")
        self.member = self.spawn("raft-kv", [*variables, "sh", "-c", script], USER_ID)

    def stop_member(self) -> None:
        assert self.member is not None
        self.member.terminate()
        require(self.member.wait(120) == 0, f"{self.name}: the member did not stop cleanly")

    def wait_for_member(self) -> None:
        def is_ready() -> bool:
            assert self.member is not None
            require(self.member.poll() is None, f"the member exited; see {self.root}/raft-kv.log")
            return self.responds("http://127.0.0.1:2381/readyz")

        wait_until(f"the member of {self.name} is ready", is_ready)

    def responds(self, url: str) -> bool:
        return self.attempt(f"curl --silent --fail --insecure --max-time 5 {url}").returncode == 0
