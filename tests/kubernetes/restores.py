"""Restores one snapshot twice below running API servers, beside a watcher of the JSON gateway."""

import base64
import json
import shutil
import signal
import subprocess
from typing import Any

from checks import require, wait_until
from migration import PUBLIC_URL, RESTORE_FLAGS, Migration
from node import Node, run
from workload import CONFIG_MAPS, REQUEST_ERRORS, Workload, identify

PREFIX = "/registry/configmaps/default/"


def restore_twice(nodes: list[Node], binary: str, workload: Workload) -> None:
    """Leaves no ConfigMap behind."""
    arguments = ["wait", "--for=create", "namespace/default", "--timeout=60s"]
    workload.kubectl(nodes[0], arguments)
    create(workload, "saved")
    snapshot = nodes[0].root / "saved.db"
    run([*Migration(nodes, binary).client_command(PUBLIC_URL), "snapshot", "save", str(snapshot)])
    for number in (1, 2):
        seen = create(workload, f"lost-{number}")
        for node in nodes:
            node.member.stop(signal.SIGKILL)
        for node in nodes:
            flags = node.member.manifest.flags
            flags = [flag for flag in flags if flag.startswith((*RESTORE_FLAGS, "--data-dir="))]
            shutil.rmtree(node.root / "var/lib/etcd")
            run([binary, "snapshot", "restore", str(snapshot), *flags])
            node.member.start()
        wait_for_caches(workload, {"saved"})
        written = create(workload, f"after-{number}")
        wait_for_caches(workload, {"saved", f"after-{number}"})
        require(seen < written < 10**14, f"revision {written} follows {seen}")

        compacted = int(first_change(nodes[0], seen + 1).get("compact_revision", 0))
        require(seen < compacted < written, f"the gateway resumes after revision {seen}")
        (event,) = first_change(nodes[0], compacted + 1)["events"]
        key = base64.b64decode(event["kv"]["key"]).decode()
        require(key == f"{PREFIX}after-{number}", f"the gateway sends {key}")
    workload.kubectl(nodes[0], ["delete", "configmaps", "--all"])


def create(workload: Workload, name: str) -> int:
    body = json.dumps({"metadata": {"name": name}})
    with workload.request(workload.nodes[0], CONFIG_MAPS, body) as response:
        return identify(json.load(response))[0]


def wait_for_caches(workload: Workload, names: set[str]) -> None:
    def has_names(node: Node) -> bool:
        try:
            with workload.request(node, f"{CONFIG_MAPS}?resourceVersion=0") as response:
                return {identify(item)[1] for item in json.load(response)["items"]} == names
        except REQUEST_ERRORS:
            return False

    wait_until(f"all caches have {names}", lambda: all(map(has_names, workload.nodes)))


def first_change(node: Node, revision: int) -> Any:
    """Returns the first response with events or a cancellation, for a watch of the ConfigMaps."""
    key, end = (base64.b64encode(text.encode()).decode() for text in (PREFIX, f"{PREFIX}~"))
    request = {"create_request": {"key": key, "range_end": end, "start_revision": revision}}
    command = [
        *("ip", "netns", "exec", node.name, "curl", "--silent", "--no-buffer", "--max-time", "60"),
        *("--cacert", f"{node.pki}/etcd/ca.crt"),
        *("--cert", f"{node.pki}/etcd/healthcheck-client.crt"),
        *("--key", f"{node.pki}/etcd/healthcheck-client.key"),
        *("--data", json.dumps(request), f"{PUBLIC_URL}/v3/watch"),
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as curl:
        results = (json.loads(line)["result"] for line in curl.stdout or [])
        found = next((it for it in results if "events" in it or "canceled" in it), {})
        curl.kill()
    return found
