"""Nodes in sandboxes, and the Kubernetes cluster that kubeadm makes of them."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import sandbox
from checks import require, wait_until
from commands import create, eventually, report, run
from images import VERSION
from node_init import GATEWAY, REGISTRY, SUBNET, pod_subnet

KUBEADM = "kubeadm.k8s.io/v1beta4"
TOKEN = "abcdef.0123456789abcdef"
CERTIFICATE_KEY = "1" * 64
COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
DNS_CACHE_SECONDS = 30


def create_network() -> None:
    # A fixed address, because a bridge otherwise takes that of a link, which may go away.
    sandbox.shell(
        "ip link add switch up address 02:00:00:00:00:fe type bridge",
        f"ip address add {GATEWAY}/24 dev switch",
        *(f"ip route add {pod_subnet(n)} via {SUBNET}.{n}" for n in (1, 2, 3)),
        # The Services, through the kube-proxy of the first node.
        f"ip route add 10.96.0.0/12 via {SUBNET}.1",
        "echo 127.0.0.1 localhost >/etc/hosts",
    )


class Node:
    def __init__(self, folder: Path, number: int) -> None:
        self.folder, self.number, self.name = folder, number, f"n{number}"
        self.root, self.address = folder / self.name, f"{SUBNET}.{number}"
        self.power_on()
        for archive in folder.glob("*.image"):
            self.run(f"ctr --namespace=k8s.io images import {archive}")

    def power_on(self) -> None:
        script = [str(Path(__file__).with_name("node_init.py")), str(self.folder), str(self.number)]
        command = [sys.executable, "-B", "-m", "sandbox", "start", self.name, *script]
        self.parent = subprocess.Popen(command)
        children = Path(f"/proc/{self.parent.pid}/task/{self.parent.pid}/children")
        wait_until(f"{self.name} has its first process", lambda: children.read_text() != "")
        self.first_process = int(children.read_text())
        run(
            f"ip link add {self.name} up master switch type veth "
            f"peer eth0 address 02:00:00:00:00:0{self.number} netns {self.first_process}"
        )
        socket = Path(f"/proc/{self.first_process}/root/run/containerd/containerd.sock")
        wait_until(f"containerd runs on {self.name}", socket.exists)

    def power_off(self) -> None:
        run(f"ip link delete {self.name}")
        os.kill(self.first_process, signal.SIGKILL)
        self.parent.wait()
        sandbox.remove(self.name)

    def run(self, command: str) -> str:
        return run(
            f"nsenter --target={self.first_process} {' '.join(sandbox.NAMESPACES)} {command}"
        )

    def kubeadm(self, command: str, *documents: dict[str, Any]) -> None:
        """Runs `init` or `join`. The first document is that command's configuration."""
        registration = {
            "criSocket": "unix:///run/containerd/containerd.sock",
            "imagePullPolicy": "Never",
            "taints": [],
            "ignorePreflightErrors": ["all"],
        }
        own = {"nodeRegistration": registration, "patches": {"directory": str(self.patches())}}
        documents = ({"apiVersion": KUBEADM} | own | documents[0], *documents[1:])
        path = self.root / "kubeadm.yaml"
        path.write_text("".join(f"---\n{json.dumps(it)}\n" for it in documents))
        self.run(f"kubeadm {command} --config={path}")

    def patches(self) -> Path:
        """Lets the components run the machine's programs, because importing them takes minutes."""
        folder = self.folder / "patches"
        folder.mkdir(exist_ok=True)
        for name in COMPONENTS:
            paths = {
                "bin": str(Path(str(shutil.which(name))).parent),
                "lib": "/lib",
                "lib64": "/lib64",
            }
            mounts = [{"name": it, "mountPath": f"/{it}", "readOnly": True} for it in paths]
            volumes = [{"name": it, "hostPath": {"path": path}} for it, path in paths.items()]
            container = {"name": name, "image": f"{REGISTRY}/pause:1", "volumeMounts": mounts}
            patch = {"spec": {"containers": [container], "volumes": volumes}}
            (folder / f"{name}.json").write_text(json.dumps(patch))
        return folder

    def init(self, etcd_tag: str = VERSION) -> None:
        # Under the test's load, the components would lose their leases and exit.
        no_election = {"name": "leader-elect", "value": "false"}
        plugins = {"name": "flex-volume-plugin-dir", "value": "/var/lib/flex"}
        self.kubeadm(
            "init --upload-certs",
            {
                "kind": "InitConfiguration",
                "localAPIEndpoint": {"advertiseAddress": self.address},
                "bootstrapTokens": [{"token": TOKEN}],
                "certificateKey": CERTIFICATE_KEY,
            },
            {
                "apiVersion": KUBEADM,
                "kind": "ClusterConfiguration",
                "kubernetesVersion": run("kubeadm version --output=short").strip(),
                "controlPlaneEndpoint": f"{self.address}:6443",
                "encryptionAlgorithm": "ECDSA-P256",
                "etcd": {"local": {"imageRepository": REGISTRY, "imageTag": etcd_tag}},
                "dns": {"disabled": True},
                "proxy": {"disabled": True},
                "controllerManager": {"extraArgs": [no_election, plugins]},
                "scheduler": {"extraArgs": [no_election]},
            },
            {
                "apiVersion": "kubelet.config.k8s.io/v1beta1",
                "kind": "KubeletConfiguration",
                "featureGates": {"KubeletInUserNamespace": True},
                "protectKernelDefaults": True,
                "makeIPTablesUtilChains": False,
                "cgroupDriver": "cgroupfs",
                "oomScoreAdj": 0,
                "failSwapOn": False,
                "volumePluginDir": plugins["value"],
                "clusterDNS": [GATEWAY],
                "imageGCHighThresholdPercent": 100,
                "evictionHard": {"nodefs.available": "0%", "imagefs.available": "0%"},
            },
        )
        os.environ["KUBECONFIG"] = str(self.root / "etc/kubernetes/admin.conf")

    def join(self, is_control_plane: bool) -> None:
        token = {"apiServerEndpoint": f"{SUBNET}.1:6443", "token": TOKEN}
        discovery = {"bootstrapToken": token | {"unsafeSkipCAVerification": True}}
        own: dict[str, Any] = {"kind": "JoinConfiguration", "discovery": discovery}
        if is_control_plane:
            endpoint = {"advertiseAddress": self.address}
            own["controlPlane"] = {"certificateKey": CERTIFICATE_KEY, "localAPIEndpoint": endpoint}
        self.kubeadm("join", own)


def start_addons(nodes: list[Node]) -> None:
    """Starts kube-proxy and CoreDNS, adds volumes, and enforces the strictest Pod Security."""
    folder, config = nodes[0].folder, os.environ["KUBECONFIG"]
    shutil.copy(config, folder / "proxy.conf")
    (folder / "Corefile").write_text(
        f""".:53 {{
            bind {GATEWAY}
            kubernetes cluster.local {{
                kubeconfig {config} kubernetes-admin@kubernetes
                ttl {DNS_CACHE_SECONDS}
            }}
            cache {DNS_CACHE_SECONDS}
        }}"""
    )
    with (folder / "coredns.log").open("wb") as log:
        subprocess.Popen(["coredns", "-conf", folder / "Corefile"], stdout=log, stderr=log)
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    storage = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": default},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    create(storage, *(local_volume(node, number) for node in nodes for number in range(32)))
    run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
    eventually(lambda: run("kubectl wait --for=condition=Ready nodes --all"))
    require(run("kubectl get nodes --output=name").count("\n") == len(nodes), "a node is missing")
    report(f"{len(nodes)} nodes are ready")


def local_volume(node: Node, number: int) -> dict[str, Any]:
    """Unlike a `hostPath`, a local volume gets the pod's `fsGroup`."""
    (node.root / f"var/volumes/{number}").mkdir(parents=True)
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}
    spec = {
        "storageClassName": "local",
        "capacity": {"storage": "8Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": f"/var/volumes/{number}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
    }
    metadata = {"name": f"{node.name}-{number}"}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}
