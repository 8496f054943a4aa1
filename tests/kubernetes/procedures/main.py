"""Sets members up with the commands of docs/kubernetes.md, and lets kubeadm upgrade and reset.

Start this through `run procedures`, which creates the namespaces.
"""

import json
import shutil
import signal
import sys
from pathlib import Path

import network
from checks import Failure, require, wait_until
from main import report
from node import kubernetes_version
from procedures import page
from procedures.kubelet import KUBECTL, Kubelet
from procedures.machine import Machine

# Only manifests name this version. The programs are those of kubeadm's own.
OLD_VERSION = "v1.34.0"
# The skipped phase pulls images, and schedules a Job.
UPGRADE = f"kubeadm upgrade apply {kubernetes_version()} --yes --skip-phases=preflight"
# An object that the API server stores before each procedure.
KEY = "/registry/configmaps/kube-system/witness"


def main(binary: str, folder: Path, peer: str) -> None:
    network.create_bridge()
    programs = {"raft-kv": binary, "peer": peer}
    for name in ("kubeadm", "kubectl", "kube-apiserver"):
        programs[name] = str(shutil.which(name))
    machines = [Machine(folder, number, programs) for number in range(1, 6)]
    start_new_cluster(machines[:3])
    move_from_etcd(machines[3])
    relocate_member(machines[4])


def start_new_cluster(machines: list[Machine]) -> None:
    first = machines[0]
    for machine in machines:
        write_member_config(machine)
    first.shell(page.quoted("kubeadm init phase certs etcd-ca"))
    for machine in machines[1:]:
        shutil.copytree(first.path("/etc/raft-kv/pki/etcd"), machine.path("/etc/raft-kv/pki/etcd"))
    for machine in machines:
        machine.shell(page.block("kubeadm init phase etcd local"))
        start_unit(machine)
    for machine in machines:
        machine.wait_for_member()
    first.shell(page.block("export ETCDCTL_CACERT"))
    kubelet = initialize(first, page.block("external:"))
    report("three members and an API server run, set up by the page's commands")

    upgrade(kubelet)
    renew_certificates(first)
    report("kubeadm upgraded the control plane; the member loaded renewed certificates")
    # The other nodes have no kubeconfig, as after a failed join.
    reset(kubelet, machines)
    report("kubeadm reset each node; the members restarted with their data and keys")


def move_from_etcd(machine: Machine) -> None:
    kubelet = initialize(machine, "")
    write_member_config(machine)
    machine.shell(page.block("cp -a /etc/kubernetes/pki/etcd"))
    # `run migration` tests the fence, which protects only writes during the move.
    client(machine, "snapshot save move.db")
    url = f"https://{machine.address}:2380"
    machine.shell(
        f"raft-kv snapshot restore move.db {page.quoted('--data-dir=')} --name={machine.name} "
        f"--initial-advertise-peer-urls={url} --initial-cluster={machine.name}={url} "
        "--bump-revision=0"
    )
    machine.shell(page.quoted("chown -R"))
    machine.shell(page.quoted("mv /etc/kubernetes/manifests/etcd.yaml"))
    kubelet.restart_changed()
    start_unit(machine)
    declare_external(kubelet)
    upgrade(kubelet)
    reset(kubelet, [machine])
    report("after a move from etcd, kubeadm upgraded and reset, and the data survived")


def relocate_member(machine: Machine) -> None:
    """The member begins in kubeadm's directories, with the flags of etcd's manifest."""
    kubelet = initialize(machine, "", etcd=["raft-kv", "server"])
    machine.shell(page.quoted("mv /etc/kubernetes/manifests/etcd.yaml"))
    write_member_config(machine)
    machine.shell(page.block("cp -a /etc/kubernetes/pki/etcd"))
    kubelet.restart_changed()
    machine.shell(page.block("mv -T /var/lib/etcd"))
    start_unit(machine)
    declare_external(kubelet)
    reset(kubelet, [machine])
    report("after a relocation, kubeadm reset, and the data survived")


def write_member_config(machine: Machine) -> None:
    text = page.block("kind: InitConfiguration").replace("name: cp1", f"name: {machine.name}")
    own = f"advertiseAddress: {machine.address}"
    machine.write("/root/member.yaml", text.replace(f"advertiseAddress: {network.SUBNET}.1", own))


def start_unit(machine: Machine) -> None:
    machine.shell(page.block("> /etc/raft-kv/raft-kv.env"))
    machine.shell(page.block("systemctl enable --now raft-kv"))
    machine.start_member()


def initialize(machine: Machine, etcd_section: str, etcd: list[str] | None = None) -> Kubelet:
    """Runs the phases of `kubeadm init` that need no container runtime, and stores an object."""
    head = "apiVersion: kubeadm.k8s.io/v1beta4\nkind:"
    machine.write(
        "/root/cluster.yaml",
        f"{head} InitConfiguration\nlocalAPIEndpoint: {{advertiseAddress: {machine.address}}}\n"
        f"---\n{head} ClusterConfiguration\nkubernetesVersion: {OLD_VERSION}\n{etcd_section}",
    )
    for phase in (
        "certs all",
        "kubeconfig all",
        "etcd local",
        "control-plane all",
        "kubelet-start",
    ):
        machine.shell(f"kubeadm init phase {phase} --config=cluster.yaml")
    kubelet = Kubelet(machine, etcd or ["peer", "etcd"])
    kubelet.synchronize()
    labels = {"kubernetes.io/hostname": machine.name}
    node = {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": machine.name, "labels": labels},
    }
    machine.write("/root/node.json", json.dumps(node))
    machine.shell(f"{KUBECTL} create --filename=node.json")
    for phase in ("upload-config all", "mark-control-plane", "bootstrap-token", "addon all"):
        machine.shell(f"kubeadm init phase {phase} --config=cluster.yaml")
    machine.shell(f"{KUBECTL} create configmap witness --from-literal=text=precious")
    machine.shell("mkdir -p .kube && cp /etc/kubernetes/admin.conf .kube/config")
    return kubelet


def declare_external(kubelet: Kubelet) -> None:
    """Follows steps 3 and 4 of the move, after showing that an upgrade fails without them."""
    machine = kubelet.machine
    machine.wait_for_member()
    kubelet.synchronize()
    # kubeadm would look for etcd's pods for two minutes.
    machine.write(
        "/root/impatient.yaml",
        "apiVersion: kubeadm.k8s.io/v1beta4\nkind: UpgradeConfiguration\n"
        "timeouts: {etcdAPICall: 2s, kubernetesAPICall: 10s}\n",
    )
    refusal = machine.attempt("kubeadm upgrade node phase control-plane --config=impatient.yaml")
    message = page.quoted("could not retrieve")
    require(message in refusal.stderr, f"expected {message!r} from the upgrade: {refusal.stderr}")

    section = "".join(f"    {line}\n" for line in page.block("external:").splitlines())
    machine.write("/root/section", section)
    machine.write("/root/edit.sed", "/^    etcd:$/r section\n/^    etcd:$/,/^        dataDir:/d\n")
    machine.shell(f"KUBE_EDITOR='sed -i -f edit.sed' {page.block('edit configmap kubeadm-config')}")
    kubelet.attend(page.block("kubeadm upgrade node phase control-plane"))
    flag = "--etcd-certfile=/etc/raft-kv/pki/"
    require(flag in kubelet.started["kube-apiserver"], f"the API server does not run with {flag}")


def upgrade(kubelet: Kubelet) -> None:
    kubelet.attend(UPGRADE)
    image = f"kube-apiserver:{kubernetes_version()}"
    require(image in kubelet.started["kube-apiserver"], f"the upgrade did not start {image}")
    require("etcd" not in kubelet.started, "the upgrade started etcd beside the member")
    kubelet.machine.shell(f"{KUBECTL} get configmap witness")


def renew_certificates(machine: Machine) -> None:
    """The member's user must be able to read the keys that kubeadm writes as root."""
    machine.shell(page.block("kubeadm certs renew apiserver-etcd-client"))
    machine.shell(page.block("kubeadm certs renew etcd-server"))
    log = machine.root / "raft-kv.log"
    wait_until("both ports reload", lambda: log.read_text().count("reloaded TLS files") >= 2)


def reset(kubelet: Kubelet, machines: list[Machine]) -> None:
    for machine in machines:
        # These show that the reset deletes what the page warns of.
        canaries = ["/var/lib/etcd/canary", "/etc/kubernetes/pki/canary"]
        for path in canaries:
            machine.write(path, "")
        data = machine.path("/var/lib/raft-kv/member/MEMBERS")
        machine.shell("kubeadm reset --force")
        require(data.exists(), f"kubeadm reset deleted {data}")
        kept = [path for path in canaries if machine.path(path).exists()]
        require(not kept, f"kubeadm reset kept {kept}; correct the warning of docs/kubernetes.md")
    kubelet.restart_changed()
    for machine in machines:
        machine.stop_member()
    for machine in machines:
        machine.start_member()
    for machine in machines:
        machine.wait_for_member()
        require(KEY in client(machine, f"get --keys-only {KEY}"), f"{machine.name} has lost {KEY}")
        members = client(machine, "member list").splitlines()
        require(len(members) == len(machines), f"the members have changed: {members}")
    for machine in machines:
        machine.stop_member()


def client(machine: Machine, arguments: str) -> str:
    variables = page.block("export ETCDCTL_CACERT").partition("\nraft-kv ")[0]
    command = "raft-kv --endpoints=https://127.0.0.1:2379 --dial-timeout=30s --command-timeout=60s"
    return machine.shell(f"{variables}\n{command} {arguments}")


if __name__ == "__main__":
    # The first process of a PID namespace receives only the signals that it handles.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("FAILED: received SIGTERM"))
    try:
        main(sys.argv[1], Path(sys.argv[2]), sys.argv[3])
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
