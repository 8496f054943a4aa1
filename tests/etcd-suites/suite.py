"""A compiled suite, and the run of one of its tests in namespaces of its own."""

import os
import re
import shutil
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

# Several times the duration of the slowest test.
TIMEOUT_SECONDS = 300

# The network namespace has only loopback, so tests with the same fixed ports can run at once. The
# PID namespace ends the servers that a failed test leaves behind. The shell stays as its first
# process, because that one must reap orphans.
ISOLATED = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc"]
ISOLATED += ["bash", "-c", 'ip link set lo up && "$@"; exit', "test"]

# The tests that rely on a default of etcd that Raft-KV has only on request.
ETCD_DEFAULTS = {
    # They fill the store with the history of one key.
    "Alarm": {"ETCD_AUTO_COMPACTION_RETENTION": "0"},
    # Two founders must serve, although they refuse the third one's certificate.
    "^TestEtcdPeer(CN|MultiCN|Name)Auth": {"ETCD_WAIT_FOR_FOUNDERS": "false"},
}


@dataclass(frozen=True)
class Run:
    """The result of one process of the suite."""

    # PASS, SKIP or FAIL; ABSENT if no test has the name.
    status: str
    output: str
    log: Path
    seconds: float


def pattern(name: str) -> str:
    """Returns the pattern of `go test` that matches exactly this test or subtest."""
    return "/".join(f"^{re.escape(part)}$" for part in name.split("/"))


class Suite:
    """A suite's test program, with `server` in the place of etcd."""

    def __init__(self, name: str, programs: Path, server: Path, folder: Path) -> None:
        self.name = name
        self.program = programs / f"{name}.test"
        self.folder = folder
        self.bin = folder / "bin"
        self.bin.mkdir()
        (self.bin / "etcd").symlink_to(server)
        for tool in ("etcdctl", "etcdutl"):
            (self.bin / tool).symlink_to(programs / tool)
        self.fixtures = (programs / "fixtures").resolve()

    def tests(self) -> list[str]:
        """Returns the names of all top-level tests."""
        listed = subprocess.check_output([self.program, "-test.list=^Test"], text=True)
        return [line for line in listed.splitlines() if line.startswith("Test")]

    def run(self, name: str, without: list[str], timeout_seconds: int | None = None) -> Run:
        """Runs a test or subtest, except for the subtests in `without`."""
        command = [*ISOLATED, str(self.program), f"-bin-dir={self.bin}", "-test.v"]
        command += [f"-test.run={pattern(name)}", f"-test.skip={'|'.join(map(pattern, without))}"]
        command += [f"-test.timeout={timeout_seconds or TIMEOUT_SECONDS}s"]
        log = self.folder / f"{name.replace('/', '.')}.log"
        # The tests find their certificates in ../fixtures, and create sockets in their directory.
        scratch = Path(tempfile.mkdtemp(prefix="etcd-"))
        (scratch / "fixtures").symlink_to(self.fixtures)
        (scratch / "test").mkdir()
        # With EXPECT_DEBUG, the output of servers and tools is in the log.
        env = {"PATH": os.environ["PATH"], "EXPECT_DEBUG": "true"}
        env |= {"HOME": str(scratch), "TMPDIR": str(scratch)}
        env |= {"RAFT_KV_SEED": os.environ.get("RAFT_KV_SEED", ""), "RESULTS_DIR": str(self.folder)}
        for tests, variables in ETCD_DEFAULTS.items():
            env |= variables if re.search(tests, name) else {}
        start = time.monotonic()
        with log.open("wb") as output:
            code = subprocess.call(
                command,
                cwd=scratch / "test",
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        shutil.rmtree(scratch)
        text = log.read_text(errors="replace")
        return Run(status_of(name, code, text), text, log, time.monotonic() - start)


def status_of(name: str, code: int, output: str) -> str:
    """Returns the status of a run. A test whose subtests were all skipped counts as skipped."""
    # A test that does not wait for its server to exit, such as TestEtcdUnixPeers, passes but fails
    # the check for leaks at the end of the process. That happens with etcd too.
    has_only_leaked = "\nPASS\n" in output and "goroutines running after all test" in output
    if code != 0 and not has_only_leaked:
        return "FAIL"
    results = re.findall(r"--- (PASS|SKIP): (\S+) \(", output)
    own = {test: status for status, test in results if f"{test}/".startswith(f"{name}/")}
    if name not in own:
        return "ABSENT"
    leaves = [own[test] for test in own if not any(other.startswith(f"{test}/") for other in own)]
    return "PASS" if "PASS" in leaves else "SKIP"
