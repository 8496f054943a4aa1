"""Runs the API server's pods as processes, in place of the kubelet, the volumes and cluster DNS.

Each pod gets a new address. Each PersistentVolumeClaim is a directory, which a new claim of the
same name does not inherit.
"""

import base64
import http.client
import itertools
import os
import signal
import subprocess
import threading
import time
from pathlib import Path

import network
from chart.control_plane import NAMESPACE, Object, get, items, request
from chart.image import Image, Mount, expand
from checks import require
from manifest import Probe
from node import http_get

DOMAIN = f"{NAMESPACE}.svc.cluster.local"


class Pod(threading.Thread):
    """Starts, probes and restarts the only container of a pod, and reports its status."""

    def __init__(self, manifest: Object, number: int, image: Image, folder: Path) -> None:
        super().__init__(name=manifest["metadata"]["name"], daemon=True)
        self.metadata, self.spec = manifest["metadata"], manifest["spec"]
        (self.container,) = self.spec["containers"]
        self.image, self.folder = image, folder
        self.namespace, self.address = f"pod{number}", f"{network.SUBNET}.{number}"
        self.log = folder / f"{self.name}.{number}.log"
        self.log.touch()
        self.is_ready = False
        self.deleted = threading.Event()
        network.create_namespace(self.namespace, self.address)

    def is_serving(self) -> bool:
        return self.is_ready and not self.deleted.is_set()

    def run(self) -> None:
        while not self.deleted.is_set():
            status = self.run_container()
            if self.spec["restartPolicy"] == "Never":
                self.report("Succeeded" if status == 0 else "Failed", is_ready=False)
                return
            self.report("Running", is_ready=False)
            self.deleted.wait(2)

    def run_container(self) -> int:
        security = self.spec["securityContext"]
        user, env = f"{security['runAsUser']}:{security['runAsGroup']}", self.environment()
        mounts = [self.mount(mount) for mount in self.container.get("volumeMounts", [])]
        args = self.image.entrypoint + [expand(arg, env) for arg in self.container["args"]]
        command = self.image.command(self.namespace, user, mounts, env, args)
        with self.log.open("ab") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        self.report("Running", is_ready=False)
        self.probe_while_running(process)
        if process.poll() is None:
            if hook := self.container.get("lifecycle", {}).get("preStop"):
                time.sleep(hook["sleep"]["seconds"])
            # `unshare` ignores the signal, and waits for the container's process.
            os.killpg(process.pid, signal.SIGTERM)
        return process.wait(self.spec["terminationGracePeriodSeconds"])

    def probe_while_running(self, process: subprocess.Popen[bytes]) -> None:
        """Is stricter than the kubelet: probes more often, and tolerates no liveness failure."""
        has_started = False
        while not self.deleted.wait(0.5) and process.poll() is None:
            if not has_started:
                has_started = "startupProbe" in self.container and self.passes("startupProbe")
            elif not self.passes("livenessProbe"):
                # Raises unless the probe failed because the process is exiting.
                process.wait(self.container["livenessProbe"]["periodSeconds"])
            elif self.passes("readinessProbe") != self.is_ready:
                self.report("Running", not self.is_ready)

    def passes(self, kind: str) -> bool:
        target, timeout = self.container[kind]["httpGet"], self.container[kind]["timeoutSeconds"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        probe = Probe(
            target["scheme"], self.address, ports[target["port"]], target["path"], timeout
        )
        try:
            return http_get(self.namespace, probe, probe.path)[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def report(self, phase: str, is_ready: bool) -> None:
        self.is_ready = is_ready
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "conditions": [ready]}
        patch = {"metadata": {"uid": self.metadata["uid"]}, "status": status}
        request("PATCH", f"pods/{self.name}/status", patch)

    def environment(self) -> dict[str, str]:
        """Reads the variables again at each start of the container, as the kubelet does."""
        env: dict[str, str] = {}
        for source in self.container.get("envFrom", []):
            reference = source["configMapRef"]
            found = get(f"configmaps/{reference['name']}")
            is_missing = found is None and not reference.get("optional")
            require(not is_missing or self.deleted.wait(10), f"{self.name} lacks {reference}")
            env |= found["data"] if found else {}
        for variable in self.container.get("env", []):
            match variable:
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    env[variable["name"]] = self.name
                case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                    env[variable["name"]] = read_secret(name)[key].decode()
                case _:
                    env[variable["name"]] = variable["value"]
        return env

    def mount(self, mount: Object) -> Mount:
        """Gives the files the owner and mode that `fsGroup` gives them."""
        (volume,) = (volume for volume in self.spec["volumes"] if volume["name"] == mount["name"])
        group = self.spec["securityContext"]["fsGroup"]
        if "secret" in volume:
            source = self.folder / f"{self.namespace}.{volume['name']}"
            source.mkdir(exist_ok=True)
            for key, value in read_secret(volume["secret"]["secretName"]).items():
                (source / key).write_bytes(value)
                (source / key).chmod(volume["secret"]["defaultMode"])
                os.chown(source / key, 0, group)
        else:
            name = volume["persistentVolumeClaim"]["claimName"]
            claim = get(f"persistentvolumeclaims/{name}")
            assert claim is not None, f"{self.name} lacks the claim {name}"
            source = self.folder / f"{name}.{claim['metadata']['uid']}"
            (source / "lost+found").mkdir(parents=True, exist_ok=True)
            os.chown(source, 0, group)
            source.chmod(0o2775)
        return Mount(source, mount["mountPath"], mount.get("readOnly", False))


class Kubelet(threading.Thread):
    def __init__(self, image: Image, folder: Path) -> None:
        super().__init__(daemon=True)
        self.image, self.folder = image, folder
        self.pods: dict[str, Pod] = {}
        # Pods with these names are not started, as if no node had capacity for them.
        self.pending: set[str] = set()
        self.numbers = itertools.count(10)
        # The time for which the name of a pod that is gone still resolves to its address.
        self.cache_seconds = 0
        # The records of such names, with the monotonic time at which they expire.
        self.cached: dict[str, tuple[str, float]] = {}

    def run(self) -> None:
        while True:
            self.synchronize()
            time.sleep(0.3)

    def synchronize(self) -> None:
        manifests = {pod["metadata"]["uid"]: pod for pod in items("pods")}
        pods = dict(self.pods)
        for name, pod in self.pods.items():
            if pod.metadata["uid"] not in manifests:
                pod.deleted.set()
                if not pod.is_alive():
                    del pods[name]
                    host = f"{name}.{pod.spec.get('subdomain')}.{DOMAIN}"
                    self.cached[host] = (pod.address, time.monotonic() + self.cache_seconds)
        new = []
        for manifest in manifests.values():
            name = manifest["metadata"]["name"]
            if name not in pods and name not in self.pending:
                pods[name] = Pod(manifest, next(self.numbers), self.image, self.folder)
                new.append(pods[name])
        services = items("services")
        records = [record for pod in pods.values() for record in hosts(pod, services)]
        stale = {host: old for host, (old, end) in self.cached.items() if time.monotonic() < end}
        self.image.write_hosts([f"{stale.get(host, address)} {host}" for address, host in records])
        for pod in new:
            pod.start()
        self.pods = pods


def hosts(pod: Pod, services: list[Object]) -> list[tuple[str, str]]:
    """Returns a pod's DNS records. A Service with a cluster IP resolves to its pods directly."""
    records = []
    for service in services:
        name, spec = service["metadata"]["name"], service["spec"]
        is_selected = spec["selector"].items() <= pod.metadata["labels"].items()
        if is_selected and (pod.is_serving() or spec.get("publishNotReadyAddresses")):
            records.append((pod.address, f"{name}.{DOMAIN}"))
            if pod.spec.get("subdomain") == name:
                records.append((pod.address, f"{pod.spec['hostname']}.{name}.{DOMAIN}"))
    return records


def read_secret(name: str) -> dict[str, bytes]:
    secret = get(f"secrets/{name}")
    assert secret is not None, f"the Secret {name} does not exist"
    return {key: base64.b64decode(value) for key, value in secret["data"].items()}
