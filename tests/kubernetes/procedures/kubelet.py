"""Runs a node's static Pods and reports them to the API server, in place of the kubelet.

`kubeadm upgrade` replaces a manifest, and waits until the Pod's object has a new hash. Only etcd
and the API server really run.
"""

import hashlib
import json
import subprocess
import threading

from checks import wait_until
from manifest import read_manifest
from procedures.machine import Machine

COMPONENTS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
KUBECTL = "kubectl --kubeconfig=/etc/kubernetes/super-admin.conf --namespace=kube-system"


class Kubelet:
    def __init__(self, machine: Machine, etcd: list[str]) -> None:
        """`etcd` is the command that takes the flags of etcd's manifest."""
        self.machine = machine
        self.programs = {"etcd": etcd, "kube-apiserver": ["kube-apiserver"]}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        # The manifests from which the Pods were started, and those that the API server knows.
        self.started: dict[str, str] = {}
        self.reported: dict[str, str] = {}

    def attend(self, script: str) -> str:
        """Runs commands, and follows their changes of the manifests meanwhile."""
        is_done = threading.Event()

        def follow() -> None:
            while not is_done.wait(0.3):
                self.synchronize()

        thread = threading.Thread(target=follow, daemon=True)
        thread.start()
        try:
            return self.machine.shell(script)
        finally:
            is_done.set()
            thread.join()

    def synchronize(self) -> None:
        self.restart_changed()
        url = f"https://{self.machine.address}:6443/readyz"
        if self.reported != self.started:
            wait_until("the API server is ready", lambda: self.machine.responds(url))
        for name in COMPONENTS:
            if self.reported.get(name) != self.started.get(name):
                self.report(name)
        self.reported = dict(self.started)

    def restart_changed(self) -> None:
        for name in COMPONENTS:
            try:
                text = self.machine.path(f"/etc/kubernetes/manifests/{name}.yaml").read_text()
            except FileNotFoundError:
                self.stop(name)
                continue
            if self.started.get(name) != text:
                self.stop(name)
                self.started[name] = text
                if name in self.programs:
                    flags = read_manifest(self.machine.root, name).flags
                    flags = [flag.replace(str(self.machine.root), "") for flag in flags]
                    self.processes[name] = self.machine.spawn(name, self.programs[name] + flags)

    def stop(self, name: str) -> None:
        self.started.pop(name, None)
        if process := self.processes.pop(name, None):
            process.kill()
            process.wait()

    def report(self, name: str) -> None:
        pod = f"{name}-{self.machine.name}"
        self.machine.shell(f"{KUBECTL} delete pod {pod} --force --ignore-not-found")
        if name not in self.started:
            return
        path = f"/etc/kubernetes/manifests/{name}.yaml"
        manifest = json.loads(
            self.machine.shell(f"{KUBECTL} create --dry-run=client -ojson -f{path}")
        )
        digest = hashlib.sha256(self.started[name].encode()).hexdigest()
        annotations = manifest["metadata"].setdefault("annotations", {})
        annotations |= {f"kubernetes.io/config.{key}": digest for key in ("hash", "mirror")}
        manifest["metadata"]["name"] = pod
        manifest["spec"]["nodeName"] = self.machine.name
        self.machine.write("/root/pod.json", json.dumps(manifest))
        running = json.dumps({"status": {"phase": "Running"}})
        self.machine.shell(
            f"{KUBECTL} create --filename=pod.json\n"
            f"{KUBECTL} patch pod {pod} --subresource=status --patch='{running}'"
        )
