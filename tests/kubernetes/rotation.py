"""Replaces the etcd CA by the steps of docs/reference/security.md, without restarting a member."""

import shutil
import signal
import ssl
from pathlib import Path

import network
from checks import require, wait_until
from node import Node, kubernetes_version, run
from workload import Workload

# A member rereads its files within 10 s. The rest is a margin for a loaded machine.
RELOAD_SECONDS = 20
# Each port of a member, with the certificate that its clients present.
PORTS = {2379: "apiserver-etcd-client.crt", 2380: "etcd/peer.crt"}


class Rotation:
    def __init__(self, folder: Path, nodes: list[Node], workload: Workload) -> None:
        self.nodes = nodes
        self.workload = workload
        self.old_pki = {node: node.root / "old-pki" for node in nodes}
        for node in nodes:
            shutil.copytree(node.pki, self.old_pki[node])
        self.old_ca = self.old_pki[nodes[0]] / "etcd/ca.crt"
        self.new_ca = folder / "new-ca/etcd/ca.crt"
        flags = [f"--cert-dir={folder}/new-ca", f"--kubernetes-version={kubernetes_version()}"]
        run(["kubeadm", "init", "phase", "certs", "etcd-ca", *flags])

    def trust_both_cas(self) -> None:
        reloads = {node: node.reloads() for node in self.nodes}
        for node in self.nodes:
            shutil.copy(self.new_ca.with_suffix(".key"), node.pki / "etcd/ca.key")
            # kubeadm signs with the first certificate of the file.
            (node.pki / "etcd/ca.crt").write_text(self.new_ca.read_text() + self.old_ca.read_text())
        wait_until(
            "every member logs `reloaded TLS files`",
            lambda: all(node.reloads() > reloads[node] for node in self.nodes),
            RELOAD_SECONDS,
        )

    def renew_client_certificates(self) -> None:
        for node in self.nodes:
            node.kubeadm("certs renew apiserver-etcd-client")
            node.kubeadm("certs renew etcd-healthcheck-client")
            self.restart_api_server(node)

    def renew_member_certificates(self) -> None:
        for node in self.nodes:
            node.kubeadm("certs renew etcd-server")
            node.kubeadm("certs renew etcd-peer")
        wait_until(
            "every member presents certificates of the new CA",
            lambda: all(self.presents_new_ca(node, port) for node in self.nodes for port in PORTS),
            RELOAD_SECONDS,
        )

    def trust_only_new_ca(self) -> None:
        established = [self.connect(node, 2379, self.old_pki[node]) for node in self.nodes]
        for node in self.nodes:
            shutil.copy(self.new_ca, node.pki / "etcd/ca.crt")
        wait_until(
            "every member refuses client and peer certificates of the old CA",
            lambda: all(self.refuses_old_ca(node, port) for node in self.nodes for port in PORTS),
            RELOAD_SECONDS,
        )
        wait_until(
            "every member closes the connections that presented a certificate of the old CA",
            lambda: all(map(network.is_closed, established)),
            RELOAD_SECONDS,
        )

    def restart_api_servers(self) -> None:
        for node in self.nodes:
            self.restart_api_server(node)

    def restart_api_server(self, node: Node) -> None:
        with self.workload.balancer.drain(node):
            node.api_server.stop(signal.SIGTERM)
            node.api_server.start()
            wait_until(f"{node.api_server.name} passes its probes", node.api_server.passes_probes)
            # The new process has no older events, so watchers must get past its start to return.
            self.workload.wait_for_progress(self.nodes)

    def presents_new_ca(self, node: Node, port: int) -> bool:
        try:
            self.connect(node, port, node.pki).close()
        except ssl.SSLCertVerificationError:
            return False
        return True

    def refuses_old_ca(self, node: Node, port: int) -> bool:
        try:
            self.connect(node, port, self.old_pki[node]).close()
        except ssl.SSLError as error:
            require("ALERT" in str(error), f"{node.name}:{port} sent no TLS alert: {error}")
            return True
        return False

    def connect(self, node: Node, port: int, pki: Path) -> ssl.SSLSocket:
        """Connects to a member with a certificate from `pki`, trusting only the new CA."""
        context = network.tls_context(self.new_ca, pki / PORTS[port])
        return network.open_http2(node.name, node.address, port, context)
