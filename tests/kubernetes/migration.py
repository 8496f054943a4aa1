"""Moves the data between etcd and Raft-KV by the steps of docs/coming-from-etcd.md."""

import json
import shutil
import signal
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from checks import require, wait_until
from node import Node, Pod, run

PUBLIC_URL = "https://127.0.0.1:2379"
# No API server connects to this URL.
PRIVATE_URL = "https://127.0.0.1:12379"
# The flags of a member that `snapshot restore` needs with the same values.
RESTORE_FLAGS = ("--name=", "--initial-cluster=", "--initial-advertise-peer-urls=")


@dataclass(frozen=True)
class System:
    name: str
    server: list[str]
    restore: list[str]


@dataclass(frozen=True)
class Lease:
    id: int
    granted_ttl: int


class Migration:
    def __init__(self, nodes: list[Node], binary: str) -> None:
        self.nodes = nodes
        self.binary = binary
        # The data directory of the running members, relative to each node's root.
        self.data_dir = "var/lib/etcd"

    def move_to(self, system: System) -> None:
        """Replaces the running members with those of `system`."""
        self.restart_members(is_fenced=True)

        snapshot = self.nodes[0].root / "move.db"
        # A snapshot is taken from local state. After a linearizable read, that state is current.
        self.client(PRIVATE_URL, ["get", "any-key"])
        run([*self.client_command(PRIVATE_URL), "snapshot", "save", str(snapshot)])
        status = run([self.binary, "snapshot", "status", str(snapshot), "--write-out=json"])
        revision = int(json.loads(status)["revision"])
        expected = self.hash_kv(revision)

        self.data_dir = f"var/lib/moved-to-{system.name}"
        for node in self.nodes:
            copy = shutil.copy(snapshot, node.root / "copy.db")
            flags = [flag for flag in node.member.manifest.flags if flag.startswith(RESTORE_FLAGS)]
            flags.append(f"--data-dir={node.root / self.data_dir}")
            flags.append(f"--initial-cluster-token=moved-to-{system.name}")
            run([*system.restore, str(copy), *flags])

        for node in self.nodes:
            node.member.stop(signal.SIGTERM)
        for node in self.nodes:
            self.start_member(node, system.server, is_fenced=True)
        for node in self.nodes:
            wait_until(f"{node.member.name} passes its probes", node.member.passes_probes)
        restored = self.hash_kv(revision)
        require(restored == expected, f"HashKV is {restored} on {system.name}, but was {expected}")

        self.restart_members(is_fenced=False)

    def restart_members(self, is_fenced: bool) -> None:
        """Restarts one member at a time, so that the API server never reaches one without a quorum.

        The API server uses the first node's member, which is fenced last and opened first.
        """
        for node in reversed(self.nodes) if is_fenced else self.nodes:
            node.member.stop(signal.SIGTERM)
            self.start_member(node, node.member.program, is_fenced)
            wait_until(f"{node.member.name} passes its probes", node.member.passes_probes)

    def start_member(self, node: Node, program: list[str], is_fenced: bool) -> None:
        """Starts a member with kubeadm's flags, except for its data directory and the fence."""
        changes = {"--data-dir": str(node.root / self.data_dir)}
        if is_fenced:
            changes["--listen-client-urls"] = PRIVATE_URL
        pod = Pod(node, "etcd", program)
        pod.manifest = pod.manifest.with_flags(changes)
        node.member = pod
        pod.start()

    def hash_kv(self, revision: int) -> int:
        (result,) = self.client(PRIVATE_URL, ["endpoint", "hashkv", f"--rev={revision}"])
        return int(result["HashKV"]["hash"])

    def lease_of(self, key: str) -> Lease:
        """Returns the lease of a key. Fails unless the lease is alive and lists the key."""
        found = self.client(PUBLIC_URL, ["get", key]).get("kvs", [])
        require(len(found) == 1 and "lease" in found[0], f"{key} is missing or has no lease")
        lease_id = found[0]["lease"]
        lease = self.client(PUBLIC_URL, ["lease", "timetolive", f"{lease_id:x}", "--keys"])
        is_attached = lease["ttl"] > 0 and found[0]["key"] in lease["keys"]
        require(is_attached, f"the lease of {key} has expired or lacks the key: {lease}")
        return Lease(lease_id, lease["granted-ttl"])

    def client(self, url: str, arguments: list[str]) -> Any:
        return json.loads(run([*self.client_command(url), *arguments, "--write-out=json"]))

    def client_command(self, url: str) -> list[str]:
        """Returns the command that calls the first node's member, which may be etcd."""
        node = self.nodes[0]
        return [
            *("ip", "netns", "exec", node.name, self.binary),
            f"--endpoints={url}",
            f"--cacert={node.pki}/etcd/ca.crt",
            f"--cert={node.pki}/etcd/healthcheck-client.crt",
            f"--key={node.pki}/etcd/healthcheck-client.key",
            "--dial-timeout=30s",
            "--command-timeout=60s",
        ]
