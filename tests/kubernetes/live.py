"""Moves a running API server from three members of etcd to Raft-KV, as in docs/live-move.md.

Objects are created and watched meanwhile, and the API server compacts every few seconds. Only the
first node runs an API server. Start this through `run live`, which creates the namespaces.
"""

import json
import re
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import network
from checks import Failure, require, wait_until
from main import report, report_failures, require_no_failures, start
from manifest import find
from migration import PUBLIC_URL, Migration
from node import Node, Pod, kubernetes_version, run
from workload import Workload

# Client ports. A member's port for metrics and probes is its client port plus 2, as in kubeadm.
PUBLIC_PORT, PRIVATE_PORT, SPARE_PORT = 2379, 12379, 22379
RAFT_KV_PEER_PORT = 12380
SPARE_URL = f"https://127.0.0.1:{SPARE_PORT}"
# The API server logs such a line when a watch cannot resume, and must list its objects again.
LOST_WATCH = re.compile(r"watch.*(has been compacted|too old)", re.IGNORECASE)


class Move:
    """The members of both clusters, and the steps of the move. `Node.member` is etcd."""

    def __init__(self, nodes: list[Node], binary: str, peer: str) -> None:
        self.nodes, self.binary, self.peer = nodes, binary, peer
        self.clients = Migration(nodes, binary)
        self.raft_kv: dict[Node, Pod] = {}

    def follow(self) -> str:
        """Starts Raft-KV on the spare port, and returns the result of `follow verify`."""
        self.raft_kv = {node: self.raft_kv_pod(node, SPARE_PORT) for node in self.nodes}
        start(list(self.raft_kv.values()))
        wait_until("Raft-KV follows etcd", lambda: self.is_following(SPARE_URL))
        return self.run_follow(SPARE_URL, "verify")

    def take_public_port(self, node: Node) -> None:
        """Restarts etcd on the private port, and Raft-KV as a relay on the public one."""
        self.raft_kv[node].stop(signal.SIGTERM)
        node.member.stop(signal.SIGTERM)
        node.member = self.etcd_pod(node, PRIVATE_PORT)
        start([node.member])
        self.start_as_relay(node, PUBLIC_PORT)

    def start_as_relay(self, node: Node, port: int) -> None:
        self.raft_kv[node] = self.raft_kv_pod(node, port)
        start([self.raft_kv[node]])
        url = f"https://{node.address}:{port}"
        wait_until(f"Raft-KV relays at {node.name}", lambda: self.is_following(url))

    def promote(self) -> str:
        wait_until(
            "promotion is possible",
            lambda: self.try_follow(PUBLIC_URL, "promote", "--dry-run") is not None,
        )
        return self.run_follow(PUBLIC_URL, "promote", "--yes")

    def wait_for_compaction(self) -> None:
        """Waits until the API server has compacted beyond the current revision."""
        current = self.compaction()[0]
        wait_until(f"revision {current} is compacted", lambda: self.compaction()[1] > current)
        # The API server records a compaction before it requests it, so wait for the next record.
        current = self.compaction()[1]
        wait_until("the API server compacts again", lambda: self.compaction()[1] > current)

    def compaction(self) -> tuple[int, int]:
        """Returns the current revision, and the revision of the API server's last compaction."""
        command = self.clients.client_command(PUBLIC_URL)
        compacted = run([*command, "get", "compact_rev_key", "--print-value-only"]).strip()
        current = self.clients.client(PUBLIC_URL, ["get", "any-key"])["header"]["revision"]
        return int(current), int(compacted or 0)

    def etcd_pod(self, node: Node, port: int) -> Pod:
        # This is etcd's default. With kubeadm's 5 s, idle watches would only sometimes be behind
        # the compacted revision at the cutover.
        flags = {"--watch-progress-notify-interval": "10m"}
        return member_pod(node, [self.peer, "etcd"], port, flags)

    def raft_kv_pod(self, node: Node, port: int) -> Pod:
        source = PRIVATE_PORT if port == PUBLIC_PORT else PUBLIC_PORT
        peers = {other: f"https://{other.address}:{RAFT_KV_PEER_PORT}" for other in self.nodes}
        flags = {
            "--data-dir": str(node.root / "var/lib/raft-kv"),
            "--listen-peer-urls": peers[node],
            "--initial-advertise-peer-urls": peers[node],
            "--initial-cluster": ",".join(f"{other.name}={url}" for other, url in peers.items()),
            "--initial-cluster-token": "moved-to-raft-kv",
            "--advertise-client-urls": f"https://{node.address}:{port}",
            "--follow": ",".join(f"https://{other.address}:{source}" for other in self.nodes),
            "--follow-cacert": f"{node.pki}/etcd/ca.crt",
            "--follow-cert": f"{node.pki}/etcd/healthcheck-client.crt",
            "--follow-key": f"{node.pki}/etcd/healthcheck-client.key",
        }
        pod = member_pod(node, [self.binary, "server"], port, flags)
        pod.name, pod.log = f"{node.name}/raft-kv", node.root / "raft-kv.log"
        return pod

    def is_following(self, url: str) -> bool:
        """Returns whether the copy is complete, and following has no obstacle."""
        status = self.try_follow(url, "status", "--write-out=json")
        return status is not None and json.loads(status)["state"] == "following"

    def run_follow(self, url: str, *arguments: str) -> str:
        return run([*self.clients.client_command(url), "follow", *arguments]).strip()

    def try_follow(self, url: str, *arguments: str) -> str | None:
        try:
            return self.run_follow(url, *arguments)
        except (Failure, subprocess.TimeoutExpired):
            return None


def main(binary: str, folder: Path, peer: str) -> None:
    network.create_bridge()
    nodes = [Node(folder, number) for number in (1, 2, 3)]
    move = Move(nodes, binary, peer)
    for node in nodes:
        node.configure(nodes, binary)
        node.member = move.etcd_pod(node, PUBLIC_PORT)
    start([node.member for node in nodes])
    api_server = nodes[0].api_server
    flags = {
        # With only its local member, as kubeadm has it, the API server would pause for the restart
        # of that member, and the next compactions could overtake any of its watches.
        "--etcd-servers": ",".join(f"https://{node.address}:{PUBLIC_PORT}" for node in nodes),
        "--etcd-compaction-interval": "2s",
    }
    api_server.manifest = api_server.manifest.with_flags(flags)
    start([api_server])
    report(f"three members of etcd and an API server {kubernetes_version()} pass their probes")

    workload = Workload(nodes[:1])
    try:
        workload.start()
        event = workload.create_event("before")
        lease = move.clients.lease_of(event)
        move.wait_for_compaction()
        watchers = count_watchers([node.member for node in nodes])
        finish_step(workload, f"the API server has {watchers} watches at etcd")
        finish_step(workload, move.follow())
        move.run_follow(SPARE_URL, "relay", "on")
        finish_step(workload, "Raft-KV relays on the spare port")
        for node in nodes:
            move.take_public_port(node)
            # Requests in flight may fail, as in any restart of etcd.
            finish_step(workload, f"{node.name} has moved its port", allows_failures=True)
        cut_over(move, workload, watchers)
        require(move.clients.lease_of(event) == lease, f"{event} no longer has {lease}")
        workload.stop_and_verify()
        require_no_failures(workload, "after the move")
    finally:
        report_failures(workload)
    report(f"all {workload.created()} acknowledged objects exist; one watch saw each once")


def cut_over(move: Move, workload: Workload, watchers: int) -> None:
    """Promotes Raft-KV and stops etcd. All `watchers` watches of the API server must resume."""
    api_server, etcd = move.nodes[0].api_server, [node.member for node in move.nodes]
    # After the restarts of etcd, idle watches list again, because their revisions were compacted.
    wait_until("all watches are relayed", lambda: count_watchers(etcd) >= watchers)
    # Now the idle watches are behind the compacted revision again.
    move.wait_for_compaction()
    earlier = len(lost_watches(api_server))
    finish_step(workload, f"all watches are relayed; {earlier} had to list again after restarts")

    finish_step(workload, move.promote())
    for member in etcd:
        member.stop(signal.SIGKILL)
    raft_kv = list(move.raft_kv.values())
    wait_until("Raft-KV serves all watches", lambda: count_watchers(raft_kv) >= watchers)
    move.wait_for_compaction()
    lost = lost_watches(api_server)[earlier:]
    require(not lost, f"{len(lost)} watches failed after the cutover, such as: {lost[:3]}")
    for member in raft_kv:
        wait_until(f"{member.name} passes its probes", member.passes_probes)
    finish_step(workload, "etcd is stopped; all watches resumed, and compaction continues")


def finish_step(workload: Workload, result: str, allows_failures: bool = False) -> None:
    """Checks that objects are still created and watched, and reports the step's longest pause."""
    workload.wait_for_progress(workload.nodes)
    # The API server is started only once, and `passes_probes` fails if that process has exited.
    api_server = workload.nodes[0].api_server
    wait_until(f"{api_server.name} passes its probes", api_server.passes_probes)
    pause, workload.longest_pause_seconds = workload.longest_pause_seconds, 0
    failed = len(workload.failed_requests)
    report(f"{result} (longest pause of writes {pause:.2f} s; {failed} requests failed)")
    require(not workload.failed_watches, "the watch of the objects ended")
    require(allows_failures or not failed, "requests failed")
    if allows_failures:
        report_failures(workload)


def member_pod(node: Node, program: list[str], port: int, flags: dict[str, str]) -> Pod:
    """Returns a member with kubeadm's manifest, except for its client port and these flags."""
    pod = Pod(node, "etcd", program)
    urls = {
        "--listen-client-urls": f"https://127.0.0.1:{port},https://{node.address}:{port}",
        "--listen-metrics-urls": f"http://127.0.0.1:{port + 2}",
    }
    probes = [replace(probe, port=port + 2) for probe in pod.manifest.probes]
    pod.manifest = replace(pod.manifest.with_flags(urls | flags), probes=probes)
    return pod


def count_watchers(members: list[Pod]) -> int:
    pages = (member.get(member.manifest.probes[0], "/metrics")[1].decode() for member in members)
    return sum(int(find(r"^etcd_debugging_mvcc_watcher_total (\d+)", page)) for page in pages)


def lost_watches(api_server: Pod) -> list[str]:
    return list(filter(LOST_WATCH.search, api_server.log.read_text().splitlines()))


if __name__ == "__main__":
    # The first process of a PID namespace receives only the signals that it handles.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("FAILED: received SIGTERM"))
    try:
        main(sys.argv[1], Path(sys.argv[2]), sys.argv[3])
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
