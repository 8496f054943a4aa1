"""Runs three Kubernetes control plane nodes with kubeadm's flags and certificates on Raft-KV.

Objects are created and watched while the leader is killed and the etcd CA is rotated, or while the
data moves from etcd and back. Start this through `run`, which creates the namespaces.
"""

import signal
import sys
import time
from pathlib import Path

import network
from checks import Failure, require, wait_until
from migration import Lease, Migration, System
from node import Node, Pod, kubernetes_version
from restores import restore_twice
from rotation import Rotation
from workload import Workload


def main(binary: str, folder: Path, peer: str) -> None:
    network.create_bridge()
    nodes = [Node(folder, number) for number in (1, 2, 3)]
    for node in nodes:
        node.configure(nodes, binary)
    if peer:
        migrate_and_return(nodes, binary, peer)
    else:
        kill_and_rotate(folder, nodes, binary)


def kill_and_rotate(folder: Path, nodes: list[Node], binary: str) -> None:
    start([node.member for node in nodes])
    start([node.api_server for node in nodes])
    report(f"three members and three API servers {kubernetes_version()} pass their probes")

    workload = Workload(nodes)
    restore_twice(nodes, binary, workload)
    report("API servers and a watcher of the gateway continue after two restores of one snapshot")
    try:
        workload.start()
        workload.wait_for_progress(nodes)
        require_no_failures(workload, "before the kill")
        kill_leader(nodes, workload)
        rotate_ca(folder, nodes, workload)
        workload.stop_and_verify()
        require_no_failures(workload, "after the rotation")
    finally:
        report_failures(workload)
    report(f"all {workload.created()} acknowledged objects exist; each watcher saw each once")


def migrate_and_return(nodes: list[Node], binary: str, peer: str) -> None:
    """`peer` is the program of tests/peer. Only the first node runs an API server."""
    etcd = System("etcd", [peer, "etcd"], [peer, "etcdutl", "snapshot", "restore"])
    restore = [binary, "snapshot", "restore", "--bump-revision=0"]
    raft_kv = System("raft-kv", [binary, "server"], restore)
    for node in nodes:
        node.member = Pod(node, "etcd", etcd.server)
    start([node.member for node in nodes])
    start([nodes[0].api_server])
    report(f"three members of etcd and an API server {kubernetes_version()} pass their probes")

    migration = Migration(nodes, binary)
    workload = Workload(nodes[:1])
    leases: dict[str, Lease] = {}
    try:
        workload.start()
        workload.wait_for_progress(workload.nodes)
        for system in (raft_kv, etcd):
            key = workload.create_event(f"before-{system.name}")
            leases[key] = migration.lease_of(key)
            move(migration, system, workload)
            for key, lease in leases.items():
                require(migration.lease_of(key) == lease, f"{key} no longer has {lease}")
        workload.stop_and_verify()
        require_no_failures(workload, "after the moves")
    finally:
        report_failures(workload)
    report(
        f"all {workload.created()} acknowledged objects exist; one watch saw each once; "
        f"{len(leases)} Events kept their leases"
    )


def move(migration: Migration, system: System, workload: Workload) -> None:
    """Writes may fail during the move, but the watch must stay open."""
    require_no_failures(workload, f"before the move to {system.name}")
    workload.longest_pause_seconds = 0
    migration.move_to(system)
    workload.wait_for_progress(workload.nodes)
    # The API server is started only once, and `passes_probes` fails if that process has exited.
    api_server = workload.nodes[0].api_server
    wait_until(f"{api_server.name} passes its probes", api_server.passes_probes)
    require(not workload.failed_watches, f"the watch ended during the move to {system.name}")
    report(
        f"moved to {system.name}: writes paused for {workload.longest_pause_seconds:.1f} s, and "
        f"{len(workload.failed_requests)} requests failed"
    )
    report_failures(workload)


def start(pods: list[Pod]) -> None:
    for pod in pods:
        pod.start()
    for pod in pods:
        wait_until(f"{pod.name} passes its probes", pod.passes_probes)


def kill_leader(nodes: list[Node], workload: Workload) -> None:
    """Requests may fail here, because each API server uses only the member on its own node."""
    leaders = [node for node in nodes if node.is_leader()]
    require(len(leaders) == 1, f"expected one leader, found {len(leaders)}")
    leader = leaders[0]
    leader.member.stop(signal.SIGKILL)
    workload.wait_for_progress([node for node in nodes if node is not leader])
    start([leader.member])
    workload.wait_for_progress(nodes)
    for node in nodes:
        wait_until(f"{node.api_server.name} passes its probes", node.api_server.passes_probes)
    report(
        f"killed and restarted the leader {leader.name}: {len(workload.failed_requests)} requests "
        f"and {len(workload.failed_watches)} watches failed"
    )
    report_failures(workload)


def rotate_ca(folder: Path, nodes: list[Node], workload: Workload) -> None:
    rotation = Rotation(folder, nodes, workload)
    steps = {
        "members trust both CAs": rotation.trust_both_cas,
        "API servers use new certificates": rotation.renew_client_certificates,
        "members use new certificates": rotation.renew_member_certificates,
        "members refuse the old CA": rotation.trust_only_new_ca,
        "API servers trust only the new CA": rotation.restart_api_servers,
    }
    for result, step in steps.items():
        created = workload.created()
        step()
        workload.wait_for_progress(nodes)
        require_no_failures(workload, f"in the step '{result}'")
        for node in nodes:
            require(node.member.passes_probes(), f"{node.member.name} fails a probe")
        report(f"{result}: {workload.created() - created} objects created, no request failed")


def require_no_failures(workload: Workload, when: str) -> None:
    require(not workload.failed_requests and not workload.failed_watches, f"requests failed {when}")


def report_failures(workload: Workload) -> None:
    """Prints the failed requests and watches, and removes them from the workload."""
    for failures in (workload.failed_requests, workload.failed_watches):
        while failures:
            print(f"        {failures.pop(0)}")


def report(message: str) -> None:
    print(f"{time.monotonic() - STARTED:4.0f} s  {message}")


STARTED = time.monotonic()

if __name__ == "__main__":
    # The first process of a PID namespace receives only the signals that it handles.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("FAILED: received SIGTERM"))
    try:
        main(sys.argv[1], Path(sys.argv[2]), sys.argv[3])
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
