"""A real API server and controller manager. The API server keeps its objects in Raft-KV too."""

import json
import os
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import network
from checks import wait_until
from main import start
from node import Node, run

NAMESPACE = "store"
PROXY = "http://127.0.0.1:8001"
CONTROLLERS = "statefulset,job,disruption,garbagecollector,serviceaccount,pvc-protection"
# Ignores any HTTP proxy of the environment.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))

Object = dict[str, Any]


def start_control_plane(folder: Path, binary: str) -> None:
    """Starts the programs, and points `kubectl` and `helm` at them."""
    network.create_bridge()
    node = Node(folder, 1)
    node.configure([node], binary)
    node.kubeadm("init phase kubeconfig super-admin")
    start([node.member])
    start([node.api_server])
    config = str(node.root / "etc/kubernetes/super-admin.conf")
    os.environ.update(
        KUBECONFIG=config, KUBECACHEDIR=str(folder / "cache"), no_proxy="*", NO_PROXY="*"
    )
    kubectl(f"config set-context --current --namespace={NAMESPACE}")
    manager = [f"--kubeconfig={config}", f"--controllers={CONTROLLERS}", "--leader-elect=false"]
    for command in (["kube-controller-manager", *manager, "--secure-port=0"], ["kubectl", "proxy"]):
        with (folder / f"{command[0]}.log").open("ab") as log:
            subprocess.Popen(command, stdout=log, stderr=log)
    kubectl(f"create namespace {NAMESPACE}")
    # The API server then refuses every pod that breaks the strictest Pod Security Standard.
    kubectl(f"label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted")
    wait_until("the controllers and the proxy run", has_service_account)


def has_service_account() -> bool:
    try:
        return get("serviceaccounts/default") is not None
    except urllib.error.URLError:
        return False


def kubectl(arguments: str) -> str:
    return run(["kubectl", *arguments.split()])


def get(path: str) -> Object | None:
    """Reads an object of the core API group. Costs far less than running `kubectl`."""
    return request("GET", path, None)


def items(kind: str) -> list[Object]:
    return list((get(kind) or {})["items"])


def request(method: str, path: str, patch: Object | None) -> Object | None:
    """Returns `None` if the object does not exist, or is not the one that the patch names."""
    url = f"{PROXY}/api/v1/namespaces/{NAMESPACE}/{path}"
    body = json.dumps(patch).encode() if patch else None
    headers = {"Content-Type": "application/merge-patch+json"}
    try:
        with OPENER.open(
            urllib.request.Request(url, body, headers, method=method), timeout=30
        ) as reply:
            return dict(json.load(reply))
    except urllib.error.HTTPError as error:
        if error.code in (404, 409) or error.code == 422 and b"metadata.uid" in error.read():
            return None
        raise
