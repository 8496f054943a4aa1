"""A writer and a watcher of ConfigMaps for each API server, and the checks of their results."""

import base64
import http.client
import itertools
import json
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

import network
from balancer import Balancer
from checks import Failure, require, wait_until
from manifest import find
from node import Node, run

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
EVENTS = "/api/v1/namespaces/default/events"
REQUEST_ERRORS = (OSError, http.client.HTTPException, Failure)
# The pause between a writer's requests, which leaves CPU time for API servers that restart.
PAUSE_SECONDS = 0.05

# A ConfigMap's resource version, which is the revision of its write, and its name.
Object = tuple[int, str]


class Workload:
    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.balancer = Balancer(nodes)
        self.acknowledged: dict[Node, list[Object]] = {node: [] for node in nodes}
        self.watched: dict[Node, list[Object]] = {node: [] for node in nodes}
        self.failed_requests: list[str] = []
        self.failed_watches: list[str] = []
        self.stale_lists: list[str] = []
        # The longest time between two acknowledged writes of one writer.
        self.longest_pause_seconds = 0.0
        self.stopping = threading.Event()
        self.writers = [threading.Thread(target=self.write, args=[n], daemon=True) for n in nodes]

        nodes[0].kubeadm("init phase kubeconfig super-admin")
        self.kubeconfig = nodes[0].root / "etc/kubernetes/super-admin.conf"
        for field, name in (("certificate", "admin.crt"), ("key", "admin.key")):
            data = find(rf"client-{field}-data: (.*)", self.kubeconfig.read_text())
            (nodes[0].root / name).touch(0o600)
            (nodes[0].root / name).write_bytes(base64.b64decode(data))
        self.context = network.tls_context(nodes[0].pki / "ca.crt", nodes[0].root / "admin.crt")

    def start(self) -> None:
        # The API servers create the namespace in the background.
        arguments = ["wait", "--for=create", "namespace/default", "--timeout=60s"]
        self.kubectl(self.nodes[0], arguments)
        for node in self.nodes:
            with self.request(node, CONFIG_MAPS) as response:
                version = int(json.load(response)["metadata"]["resourceVersion"])
            threading.Thread(target=self.watch, args=[node, version], daemon=True).start()
        for writer in self.writers:
            writer.start()

    def wait_for_progress(self, nodes: list[Node]) -> None:
        """Waits until these nodes' writers have created 30 more objects each, and their watchers
        have received them."""
        targets = {node: len(self.acknowledged[node]) + 30 for node in nodes}
        wait_until(
            "writers create objects",
            lambda: all(len(self.acknowledged[node]) >= targets[node] for node in nodes),
        )
        self.wait_for_watchers(nodes, max(self.acknowledged[node][-1] for node in nodes))

    def wait_for_watchers(self, nodes: list[Node], last: Object) -> None:
        wait_until(
            f"watchers receive {last}",
            lambda: all(self.watched[node][-1:] >= [last] for node in nodes),
        )

    def created(self) -> int:
        return sum(map(len, self.acknowledged.values()))

    def create_event(self, name: str) -> str:
        """Creates an Event, which the API server attaches to a lease, and returns its key."""
        subject = {"kind": "ConfigMap", "namespace": "default", "name": name}
        body = json.dumps({"metadata": {"name": name}, "involvedObject": subject})
        with self.request(self.nodes[0], EVENTS, body):
            return f"/registry/events/default/{name}"

    def stop_and_verify(self) -> None:
        self.stopping.set()
        for writer in self.writers:
            writer.join()
        require(not self.stale_lists, f"lists lacked acknowledged objects: {self.stale_lists}")
        acknowledged = set(itertools.chain(*self.acknowledged.values()))
        for node in self.nodes:
            items = json.loads(self.kubectl(node, ["get", "configmaps", "--output=json"]))["items"]
            stored = sorted(map(identify, items))
            lost = sorted(acknowledged - set(stored))
            require(not lost, f"{node.name} lacks acknowledged objects: {lost[:10]}")
            self.wait_for_watchers([node], stored[-1])
            # Equal lists mean that each object was received exactly once, and in order.
            for expected, received in itertools.zip_longest(stored, self.watched[node]):
                require(expected == received, f"{node.name}: watched {received}, not {expected}")

    def write(self, home: Node) -> None:
        acknowledged_at = time.monotonic()
        for number in itertools.count():
            if self.stopping.wait(PAUSE_SECONDS):
                return
            name = f"{home.name}-{number}"
            with self.balancer.route(home) as node:
                try:
                    body = json.dumps({"metadata": {"name": name}, "data": {"text": "x" * 1000}})
                    with self.request(node, CONFIG_MAPS, body) as response:
                        self.acknowledged[home].append(identify(json.load(response)))
                    previous, acknowledged_at = acknowledged_at, time.monotonic()
                    pause = acknowledged_at - previous
                    self.longest_pause_seconds = max(self.longest_pause_seconds, pause)
                    if number % 10 == 0:
                        self.list_one(node, name)
                except REQUEST_ERRORS as error:
                    self.failed_requests.append(f"{name} at {node.name}: {error!r}")

    def list_one(self, node: Node, name: str) -> None:
        """Lists from the API server's cache, which depends on the member's watch progress."""
        with self.request(node, f"{CONFIG_MAPS}?fieldSelector=metadata.name={name}") as response:
            if len(json.load(response)["items"]) != 1:
                self.stale_lists.append(f"{name} at {node.name}")

    def watch(self, home: Node, version: int) -> None:
        """Resumes after the last event and never lists again, so that a lost event stays lost."""
        preferred = home
        while True:
            with self.balancer.route(preferred) as node:
                try:
                    for event in self.events(node, version):
                        self.watched[home].append(event)
                        version, preferred = event[0], home
                        if self.balancer.choose(home) is not node:
                            break
                except REQUEST_ERRORS as error:
                    self.failed_watches.append(f"watch at {node.name}: {error!r}")
                    # An API server that rebuilt its cache no longer has the older events.
                    preferred = self.balancer.after(node)
                    self.stopping.wait(0.5)

    def events(self, node: Node, version: int) -> Iterator[Object]:
        with self.request(node, f"{CONFIG_MAPS}?watch=true&resourceVersion={version}") as response:
            for line in response:
                event = json.loads(line)
                require(event["type"] == "ADDED", f"unexpected event: {event}")
                yield identify(event["object"])
        raise Failure("the API server ended the watch")

    @contextmanager
    def request(
        self, node: Node, path: str, body: str | None = None
    ) -> Iterator[http.client.HTTPResponse]:
        """Sends a GET, or a POST if there is a body. Raises an error unless it succeeds."""
        with closing(
            http.client.HTTPSConnection(node.address, 6443, timeout=120, context=self.context)
        ) as connection:
            method = "GET" if body is None else "POST"
            connection.request(method, path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            if response.status not in (200, 201):
                raise Failure(f"{method}: status {response.status}: {response.read().decode()}")
            yield response

    def kubectl(self, node: Node, arguments: list[str]) -> str:
        server = f"--server=https://{node.address}:6443"
        cache = f"--cache-dir={node.root}/kubectl"
        return run(["kubectl", f"--kubeconfig={self.kubeconfig}", server, cache, *arguments])


def identify(config_map: dict[str, Any]) -> Object:
    return int(config_map["metadata"]["resourceVersion"]), config_map["metadata"]["name"]
