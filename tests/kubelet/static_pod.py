"""The variant of the image as kubeadm's etcd, by the steps of docs/kubernetes.md."""

import re
from pathlib import Path

import images
from chart_install import install_on_one_node
from checks import require
from cluster import Node, start_addons
from commands import eventually, get, report, run
from images import VERSION
from node_init import REGISTRY
from writer import Writer

PKI = "/etc/kubernetes/pki/etcd"
MANIFEST = "etc/kubernetes/manifests/etcd.yaml"
ETCD_TAG = "3.7.0"


def in_pod(program: str, arguments: str) -> str:
    flags = f"--cacert={PKI}/ca.crt --cert={PKI}/server.crt --key={PKI}/server.key"
    return run(
        f"kubectl --namespace=kube-system exec etcd-n1 -- {program} "
        f"--endpoints=https://127.0.0.1:2379 {flags} {arguments}"
    )


def require_voters(count: int) -> None:
    members = in_pod("etcdctl", "member list")
    require(len(re.findall(r"started.*false$", members, re.M)) == count, members)
    in_pod("raft-kv", "status")


def write_objects() -> Writer:
    return Writer(lambda name: run(f"kubectl create configmap {name} --request-timeout=10s"), 2)


def change_tag(node: Node, tag: str) -> None:
    """Names another image in kubeadm's configuration, and lets kubeadm apply it to a node."""
    config = run("kubectl --namespace=kube-system get configmap kubeadm-config --output=yaml")
    run("kubectl replace --filename=-", re.sub(r"imageTag: \S+", f"imageTag: {tag}", config))
    node.run(f"kubeadm upgrade node phase control-plane --patches={node.patches()}")
    require(f"/etcd:{tag}" in (node.root / MANIFEST).read_text(), f"kubeadm did not apply {tag}")


def new_cluster(folder: Path) -> None:
    nodes = [Node(folder, number) for number in (1, 2, 3)]
    nodes[0].init()
    writer = write_objects()
    with writer.step("two control plane nodes joined", may_fail=True):
        for node in nodes[1:]:
            node.join(is_control_plane=True)
        eventually(lambda: require_voters(3))
    in_pod("etcdctl", "snapshot save /var/lib/etcd/snapshot.db")
    with writer.step("kubeadm upgraded a node to another tag", may_fail=True):
        image = f"{REGISTRY}/etcd"
        nodes[1].run(f"ctr --namespace=k8s.io images tag {image}:{VERSION} {image}:0.99.0")
        change_tag(nodes[1], "0.99.0")
        eventually(lambda: require_voters(3))
    with writer.step("kubeadm reset removed a member", may_fail=True):
        nodes[2].run("kubeadm reset --force")
        eventually(lambda: require_voters(2))
    with writer.step("all processes were killed and restarted", may_fail=True):
        for change in (Node.power_off, Node.power_on):
            for node in nodes[:2]:
                change(node)
        eventually(lambda: require_voters(2))
    writer.finish(lambda: run("kubectl get configmaps --output=name"))


def take_over(folder: Path, peer: str) -> None:
    images.of_etcd(folder, peer, ETCD_TAG)
    node = Node(folder, 1)
    node.init(ETCD_TAG)
    writer, manifest = write_objects(), node.root / MANIFEST
    before = get(f"configmap {writer.acknowledged[0]}")
    with writer.step("an edit of the manifest replaced etcd", may_fail=True):
        text = manifest.read_text().replace(f"/etcd:{ETCD_TAG}", f"/etcd:{VERSION}")
        manifest.write_text(text.replace("    - etcd\n", "    - etcd\n    - --import-etcd-data\n"))
        eventually(lambda: require_voters(1))
    require((node.root / "var/lib/etcd/member/etcd.old/snap/db").exists(), "etcd's files are gone")
    require(get(f"configmap {writer.acknowledged[0]}") == before, "an object has changed")
    with writer.step("kubeadm kept the new image in an upgrade", may_fail=True):
        change_tag(node, VERSION)
        eventually(lambda: require_voters(1))
    writer.finish(lambda: run("kubectl get configmaps --output=name"))
    start_addons([node])
    install_on_one_node(folder)
    report("the control plane schedules pods on the data that it took over")
