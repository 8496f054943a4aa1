"""A network namespace for each node, joined by a bridge.

Each node has its own 127.0.0.1, so the addresses in kubeadm's manifests work unchanged.
"""

import ctypes
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

SUBNET = "192.0.2"
CLONE_NEWNET = 0x40000000
# The client preface of HTTP/2, with an empty SETTINGS frame.
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\x04\0\0\0\0\0"


def create_bridge() -> None:
    ip("link set lo up")
    ip("link add bridge0 type bridge")
    ip(f"address add {SUBNET}.254/24 dev bridge0")
    ip("link set bridge0 up")
    # Without a configuration file, kubeadm needs a default route. No host has this address.
    ip(f"route add default via {SUBNET}.253")


def create_namespace(name: str, address: str) -> None:
    ip(f"netns add {name}")
    ip(f"link add {name} type veth peer name eth0 netns {name}")
    ip(f"link set {name} master bridge0 up")
    ip(f"-netns {name} address add {address}/24 dev eth0")
    ip(f"-netns {name} link set eth0 up")
    ip(f"-netns {name} link set lo up")


def connect(namespace: str, host: str, port: int, timeout: float) -> socket.socket:
    with inside(namespace):
        return socket.create_connection((host, port), timeout)


@contextmanager
def inside(namespace: str) -> Iterator[None]:
    """Moves this thread into a node. A socket stays in the namespace in which it was created."""
    with open("/proc/thread-self/ns/net") as own, open(f"/run/netns/{namespace}") as other:
        enter(other.fileno())
        try:
            yield
        finally:
            enter(own.fileno())


def tls_context(ca: Path, certificate: Path) -> ssl.SSLContext:
    """Loads a CA file and a client certificate, whose key is in the `.key` file beside it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca)
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return context


def open_http2(namespace: str, host: str, port: int, context: ssl.SSLContext) -> ssl.SSLSocket:
    """Returns a connection that the server has accepted, or raises `OSError`.

    Waits for the server's first byte, because in TLS 1.3 the client completes its handshake before
    the server has checked the client's certificate.
    """
    context.set_alpn_protocols(["h2"])
    connection = context.wrap_socket(connect(namespace, host, port, 30), server_hostname=host)
    try:
        connection.sendall(HTTP2_PREFACE)
    except (ConnectionError, ssl.SSLEOFError):
        pass  # The server has closed the connection. Reading reports its alert.
    if not connection.recv(1):
        raise ConnectionError(f"{host}:{port} closed the connection without a TLS alert")
    return connection


def is_closed(connection: ssl.SSLSocket) -> bool:
    """Discards received data, and returns whether the server has closed the connection."""
    connection.setblocking(False)
    try:
        return not connection.recv(65536)
    except ssl.SSLWantReadError:
        return False
    except OSError:
        return True


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def enter(namespace: int) -> None:
    # `os.setns` needs Python 3.12.
    if ctypes.CDLL(None, use_errno=True).setns(namespace, CLONE_NEWNET) != 0:
        raise RuntimeError(f"setns failed with errno {ctypes.get_errno()}")
