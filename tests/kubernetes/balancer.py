"""A model of the load balancer in front of the API servers. It never retries a request."""

import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from checks import wait_until
from node import Node


class Balancer:
    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        # Protects `drained` and `in_flight`.
        self.lock = threading.Lock()
        self.drained: Node | None = None
        self.in_flight: Counter[Node] = Counter()

    def choose(self, preferred: Node) -> Node:
        return self.after(preferred) if preferred is self.drained else preferred

    def after(self, node: Node) -> Node:
        return self.nodes[(self.nodes.index(node) + 1) % len(self.nodes)]

    @contextmanager
    def route(self, preferred: Node) -> Iterator[Node]:
        """Yields the node for one request."""
        with self.lock:
            node = self.choose(preferred)
            self.in_flight[node] += 1
        try:
            yield node
        finally:
            with self.lock:
                self.in_flight[node] -= 1

    @contextmanager
    def drain(self, node: Node) -> Iterator[None]:
        """Takes a node's API server out of service, and waits for its requests to complete."""
        with self.lock:
            self.drained = node
        wait_until(f"requests at {node.name} complete", lambda: self.in_flight[node] == 0)
        yield
        with self.lock:
            self.drained = None
