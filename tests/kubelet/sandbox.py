"""Keeps kubelets from changing the machine. The test runs in a sandbox, and each node in another.

A sandbox has its own namespaces and a child cgroup, which it sees as the root. It can write only to
one folder, and to the sysctls of its own network, which has no way out.

    sandbox start NAME SCRIPT [ARGUMENT]...   becomes the parent of a new sandbox's first process
    sandbox remove NAME                       removes its cgroups, once its processes have ended
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from checks import require, wait_until

CGROUPS = Path("/sys/fs/cgroup")
NAMESPACES = ["--net", "--mount", "--uts", "--ipc", "--pid"]
MEMORY_BYTES = 6 << 30
FROM_ETC = ["passwd", "group", "os-release", "ld.so.cache", "protocols", "services", "ssl/certs"]
DEVICES = ["null", "zero", "full", "random", "urandom", "tty", "fd", "stdin", "stdout", "stderr"]


def shell(*lines: str) -> None:
    subprocess.run(["bash", "-euo", "pipefail", "-c", "\n".join(lines)], check=True)


def hierarchies() -> dict[str, Path]:
    """Returns this process's cgroup in each hierarchy of version 1, by its mount options."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {kind: CGROUPS / kind.removeprefix("name=") / path[1:] for _, kind, path in rows if kind}


def start(name: str, arguments: list[str]) -> None:
    for kind, parent in hierarchies().items():
        own = parent / name
        own.mkdir(exist_ok=True)
        for file in ("cpuset.cpus", "cpuset.mems") if kind == "cpuset" else ():
            (own / file).write_text((parent / file).read_text())
        if kind == "memory":
            (own / "memory.limit_in_bytes").write_text(str(MEMORY_BYTES))
        (own / "cgroup.procs").write_text(str(os.getpid()))
    options = [*NAMESPACES, "--cgroup", "--kill-child", "--mount-proc"]
    os.execvp("unshare", ["unshare", *options, sys.executable, "-B", "-u", *arguments])


def remove(name: str) -> None:
    def is_removed() -> bool:
        try:
            for parent in hierarchies().values():
                for path, _, _ in os.walk(parent / name, topdown=False):
                    os.rmdir(path)
        except OSError:
            return False
        return True

    wait_until(f"the cgroups {name} are empty", is_removed, 60)


def confine(writable: Path, own: Path) -> None:
    """Sets up the mounts in a sandbox's first process. `own` holds its /etc and /var."""
    require(os.getpid() == 1, "only the first process of a sandbox may confine it")
    for name in ("etc/ssl", "var/lib", "var/log", "var/tmp"):
        (own / name).mkdir(parents=True, exist_ok=True)
    if not (own / "var/run").is_symlink():
        (own / "var/run").symlink_to("/run")
        shell(*(f"cp -rL /etc/{name} '{own}/etc/{name}'" for name in FROM_ETC))
        shutil.copytree("/etc/alternatives", own / "etc/alternatives", symlinks=True)
    cgroups = []
    for kind in hierarchies():
        path, none = CGROUPS / kind.removeprefix("name="), "none," * kind.startswith("name=")
        cgroups += [f"mkdir {path}", f"mount -n -t cgroup -o {none}{kind} cgroup {path}"]
    mounts = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
    # The mounts below these folders are hidden or replaced next, and may be hidden already.
    replaced = ("/proc/", "/sys/", "/dev/", "/etc/", "/var/", "/run/")
    others = {path for path in mounts if not f"{path}/".startswith(replaced)}
    shell(
        f"mount -n --bind '{writable}' '{writable}'",
        *(f"mount -n -o remount,bind,ro '{path}'" for path in others - {str(writable)}),
        f"mount -n --bind '{own}/etc' /etc",
        f"mount -n --bind '{own}/var' /var",
        "mount -n -t tmpfs run /run",
        "mount -n --bind /proc/sys /proc/sys",
        "mount -n --bind /proc/sys/net /proc/sys/net",
        "mount -n -o remount,bind,ro /proc/sys",
        "umount -n --lazy /sys",
        "mount -n -t sysfs sysfs /sys",
        "mount -n -o remount,bind,ro /sys",
        f"mount -n -t tmpfs cgroups {CGROUPS}",
        *cgroups,
        "mkdir /run/dev && mount -n -t tmpfs dev /run/dev && mkdir /run/dev/{shm,pts}",
        *(f"cp -a /dev/{name} /run/dev" for name in DEVICES),
        "ln -s pts/ptmx /run/dev/ptmx && ln -s null /run/dev/kmsg",
        "mount -n --move /run/dev /dev && mount -n -t devpts -o newinstance devpts /dev/pts",
        "ip link set lo up",
    )
    for path in ("/usr", "/sys/kernel", "/proc/sys/vm/overcommit_memory", __file__):
        require(not os.access(path, os.W_OK), f"the sandbox can write to {path}")
    # Only the machine's root cgroup has this file.
    require(not (CGROUPS / "memory/release_agent").exists(), "the sandbox sees other cgroups")


if __name__ == "__main__":
    if sys.argv[1] == "start":
        start(sys.argv[2], sys.argv[3:])
    else:
        remove(sys.argv[2])
