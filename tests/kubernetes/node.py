"""A control plane node: a file system for kubeadm, a member and an API server."""

import http.client
import json
import shutil
import ssl
import subprocess
from pathlib import Path

import network
from checks import require
from manifest import Probe, read_manifest


class Pod:
    """Runs a program with the flags of a manifest and probes it, in place of the kubelet."""

    def __init__(self, node: "Node", manifest: str, program: list[str]) -> None:
        self.name = f"{node.name}/{manifest}"
        self.namespace = node.name
        self.manifest = read_manifest(node.root, manifest)
        self.program = program
        self.log = node.root / f"{manifest}.log"
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        command = ["ip", "netns", "exec", self.namespace, *self.program, *self.manifest.flags]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self, signal: int) -> None:
        assert self.process is not None
        self.process.send_signal(signal)
        self.process.wait(120)

    def passes_probes(self) -> bool:
        """Runs the startup, liveness and readiness probes. Fails if the process has exited."""
        assert self.process is not None
        status = self.process.poll()
        require(status is None, f"{self.name} exited with status {status}; see {self.log}")
        try:
            return all(self.get(probe, probe.path)[0] == 200 for probe in self.manifest.probes)
        except (OSError, http.client.HTTPException):
            return False

    def get(self, probe: Probe, path: str) -> tuple[int, bytes]:
        """Requests a path from the address of a probe, and returns the status and the body."""
        return http_get(self.namespace, probe, path)


class Node:
    member: Pod
    api_server: Pod

    def __init__(self, folder: Path, number: int) -> None:
        self.name = f"cp{number}"
        self.address = f"{network.SUBNET}.{number}"
        self.root = folder / self.name
        self.pki = self.root / "etc/kubernetes/pki"
        self.pki.mkdir(parents=True)
        network.create_namespace(self.name, self.address)

    def configure(self, nodes: list["Node"], binary: str) -> None:
        """Generates certificates and manifests. The first node creates the CAs for all nodes."""
        self.write_kubeadm_config(nodes)
        if self is not nodes[0]:
            (self.pki / "etcd").mkdir()
            for pattern in ("ca.*", "sa.*", "front-proxy-ca.*", "etcd/ca.*"):
                for file in nodes[0].pki.glob(pattern):
                    shutil.copy(file, self.pki / file.relative_to(nodes[0].pki))
        for phase in ("certs all", "etcd local", "control-plane apiserver"):
            self.kubeadm(f"init phase {phase}")
        self.member = Pod(self, "etcd", [binary, "server"])
        self.api_server = Pod(self, "kube-apiserver", ["kube-apiserver"])

    def write_kubeadm_config(self, nodes: list["Node"]) -> None:
        api = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        members = ",".join(f"{node.name}=https://{node.address}:2380" for node in nodes)
        init = {
            "kind": "InitConfiguration",
            # With a socket named, kubeadm does not search for a container runtime.
            "nodeRegistration": {"name": self.name, "criSocket": "unix:///unused.sock"},
            "localAPIEndpoint": {"advertiseAddress": self.address},
        }
        cluster = {
            "kind": "ClusterConfiguration",
            "kubernetesVersion": kubernetes_version(),
            "etcd": {"local": {"extraArgs": [{"name": "initial-cluster", "value": members}]}},
        }
        documents = (json.dumps(api | document) for document in (init, cluster))
        (self.root / "member.yaml").write_text("\n---\n".join(documents))

    def kubeadm(self, arguments: str) -> None:
        run(["kubeadm", *arguments.split(), f"--rootfs={self.root}", "--config=/member.yaml"])

    def is_leader(self) -> bool:
        _, status = self.member.get(self.member.manifest.probes[0], "/status")
        return bool(json.loads(status)["role"] == "Leader")

    def reloads(self) -> int:
        return self.member.log.read_text().count("reloaded TLS files")


def http_get(namespace: str, probe: Probe, path: str) -> tuple[int, bytes]:
    """Sends the request of a probe from inside a network namespace."""
    stream = network.connect(namespace, probe.host, probe.port, probe.timeout_seconds)
    if probe.scheme == "HTTPS":
        # The kubelet does not verify certificates in probes either.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        stream = context.wrap_socket(stream)
    with stream:
        connection = http.client.HTTPConnection(probe.host, probe.port)
        connection.sock = stream
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()


def kubernetes_version() -> str:
    """Returns the version to pass to kubeadm, which would otherwise look up the latest release."""
    return run(["kubeadm", "version", "--output=short"]).strip()


def run(command: list[str]) -> str:
    """Runs a command to its end, and returns its standard output."""
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    require(result.returncode == 0, f"{' '.join(command)} failed: {result.stderr}")
    return result.stdout
