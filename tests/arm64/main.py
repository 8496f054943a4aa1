"""Runs a cluster of both architectures, in which each then opens the other's data."""

import json
import os
import random
import sys
from base64 import b64decode
from pathlib import Path

from members import Members, output_of, run, wait_until

FOLDER = Path(sys.argv[1])
X86, ARM, ARM_64K = (str(FOLDER / name) for name in ("x86", "arm", "arm-64k"))
FOUNDERS = {"a": X86, "b": ARM, "c": ARM_64K}
SWAPPED = {"a": ARM_64K, "b": X86, "c": X86}
CERTS = FOLDER / "certs"


class Cluster(Members):
    """Members with mutual TLS, and the values that they have acknowledged."""

    def __init__(self) -> None:
        super().__init__(X86, FOLDER, "https")
        self.expected: dict[str, str] = {}
        self.random = random.Random(os.environ.get("RAFT_KV_SEED", "1"))
        run(ARM, "cert", f"--dir={CERTS}", "--member=any")

    def start_with(self, binaries: dict[str, str]) -> None:
        files = {"cert": "member-any.crt", "key": "member-any.key", "trusted-ca": "ca.crt"}
        tls = [
            f"--{side}{kind}-file={CERTS / file}"
            for side in ("", "peer-")
            for kind, file in files.items()
        ]
        for name, binary in binaries.items():
            self.binary = binary
            # Emulation is slow.
            timing = ("--heartbeat-interval=500", "--election-timeout=5000")
            self.start(name, self.initial_cluster(*FOUNDERS), *tls, *timing)
        wait_until("  all members serve", lambda: all(map(self.serves, binaries)))

    def serves(self, name: str) -> bool:
        assert self.processes[name].poll() is None, f"{name} exited"
        return output_of(*self.client(name), "get", "any") is not None

    def client(self, name: str, binary: str = X86) -> list[str]:
        """Returns the start of a command, which must resolve the member's host name."""
        return [
            binary,
            f"--endpoints={self.client_url(name).replace('127.0.0.1', 'localhost')}",
            f"--cacert={CERTS}/ca.crt",
            f"--cert={CERTS}/client-root.crt",
            f"--key={CERTS}/client-root.key",
            *("--dial-timeout=20s", "--command-timeout=60s"),
        ]

    def write_under_each_leader(self) -> None:
        for leader in FOUNDERS:
            move = (*self.client(leader), "move-leader", leader)
            wait_until(f"  {leader} leads", lambda move=move: output_of(*move) is not None)
            for name in FOUNDERS:
                for size in (1, 300, 40_000):
                    key, value = f"key/{len(self.expected)}", self.random.randbytes(size).hex()
                    run(*self.client(name), "put", key, value)
                    self.expected[key] = value

    def require_all_values(self, binary: str) -> None:
        hashes = set()
        for name in FOUNDERS:
            pairs = json.loads(run(*self.client(name, binary), "get", "--prefix", "key/", "-wjson"))
            found = {
                b64decode(it["key"]).decode(): b64decode(it["value"]).decode()
                for it in pairs["kvs"]
            }
            assert found == self.expected, f"{name} has other values"
            hashed = json.loads(run(*self.client(name), "endpoint", "hashkv", "-wjson"))
            hashes.add(hashed[0]["HashKV"]["hash"])
        assert len(hashes) == 1, f"the members' hashes differ: {hashes}"


def mixed_cluster_agrees(cluster: Cluster) -> None:
    cluster.start_with(FOUNDERS)
    cluster.write_under_each_leader()
    cluster.require_all_values(ARM)


def each_opens_the_others_checkpoint_and_log(cluster: Cluster) -> None:
    for name in FOUNDERS:
        run(*cluster.client(name), "defrag")
        assert any((FOLDER / name).glob("member/*.checkpoint")), f"{name} has no checkpoint"
    cluster.write_under_each_leader()
    cluster.kill(*FOUNDERS)
    # A running member would hide unreadable files by a repair from its peers.
    for name, binary in SWAPPED.items():
        report = run(binary, "doctor", FOLDER / name)
        assert report == run(FOUNDERS[name], "doctor", FOLDER / name), report
        assert report.startswith("no corruption found"), report
    cluster.start_with(SWAPPED)
    cluster.write_under_each_leader()
    cluster.require_all_values(X86)


def main() -> None:
    cluster = Cluster()
    try:
        for check in (mixed_cluster_agrees, each_opens_the_others_checkpoint_and_log):
            print(check.__name__)
            check(cluster)
    finally:
        cluster.kill(*cluster.processes)


main()
