"""Checks a row of docs/reference/defaults.md against a running member, from outside.

usage: defaults.py WAY BINARY ADDRESS ADMINISTRATOR...

ADDRESS is the one at which other machines would reach the member. ADMINISTRATOR is the command line
of a client with all rights. A stranger may have joined afterwards, so discard an open cluster.
"""

import re
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from members import Members, run, wait_until

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/defaults.md"
CLIENTS, PEERS = 2379, 2380
ANY = {"other": "Anyone", "local": "Any program on the same machine"}


def guard_of(host: str, port: int) -> str:
    """Returns `closed`, `plain`, `tls`, or `certificate` if a caller needs one."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        connection = socket.create_connection((host, port), timeout=30)
    except ConnectionRefusedError:
        return "closed"
    try:
        connection = context.wrap_socket(connection)
    except OSError:
        return "plain"
    with connection:
        try:
            connection.sendall(b"GET /version HTTP/1.0\r\n\r\n")
            return "tls" if connection.recv(1) else "certificate"
        except (ssl.SSLError, ConnectionError):
            return "certificate"


def nearest(address: str, port: int) -> tuple[str, str, str]:
    """Returns the farthest place that reaches a port, with the port's URL and its guard."""
    for place, host in (("other", address), ("local", "127.0.0.1")):
        if (guard := guard_of(host, port)) != "closed":
            return place, f"{'http' if guard == 'plain' else 'https'}://{host}:{port}", guard
    raise AssertionError(f"nothing listens on port {port}")


def who_connects(binary: str, address: str) -> str:
    place, url, guard = nearest(address, CLIENTS)
    if guard == "certificate":
        return "Clients with a certificate"
    command = (binary, f"--endpoints={url}", "--insecure-skip-tls-verify", "get", "key")
    done = subprocess.run(command, capture_output=True, text=True, env={}, timeout=60)
    if done.returncode == 0:
        return ANY[place]
    assert "user name is empty" in done.stderr, done.stderr
    return "Clients that log in"


def who_joins(binary: str, address: str) -> str:
    place, url, guard = nearest(address, PEERS)
    if guard == "certificate":
        return "Machines with a member's certificate"
    with tempfile.TemporaryDirectory() as folder:
        stranger, log = Members(binary, Path(folder)), Path(folder) / "stranger.log"
        stranger.start("stranger", f"--join={url}", "--peer-auto-tls")
        ends = re.compile("ready to serve|cannot join")
        wait_until("  a stranger has tried to join", lambda: ends.search(log.read_text()))
        stranger.kill("stranger")
        if "ready to serve" in log.read_text():
            return ANY[place]
        assert "member add" in log.read_text(), log.read_text()
    return "Members that `root` has added"


def what_is_encrypted(address: str, administrator: Sequence[str], has_backup: bool) -> str:
    ports = {"clients": CLIENTS, "members": PEERS}
    parts = [name for name, port in ports.items() if nearest(address, port)[2] != "plain"]
    text = f"The traffic of {' and '.join(parts)}" if parts else "Nothing"
    status = run(*administrator, "backup", "status") if has_backup else ""
    return text + (" and the archive" if re.search(r"^key: *\w{16}", status, re.M) else "")


def check(way: str, binary: str, address: str, administrator: Sequence[str]) -> None:
    """Fails unless each cell of the row begins with the words for the observed behaviour."""
    status = subprocess.run((*administrator, "status"), capture_output=True, text=True).stdout
    facts = dict(re.findall(r"^(Backup|Compaction) +([^;\n]*)", status, re.M))
    assert len(facts) == 2, status
    observed = [
        who_connects(binary, address),
        what_is_encrypted(address, administrator, facts["Backup"] != "off"),
        {"off": "Nothing", "running": "All data"}[facts["Backup"]],
        {
            "automatic: when the history fills the quota": "History that fills the quota",
            "automatic: 1h0m0s": "History older than an hour",
        }[facts["Compaction"]],
    ]
    # Last, because a stranger that has joined costs the quorum when it stops.
    observed.insert(1, who_joins(binary, address))
    row = next(it for it in PAGE.read_text().splitlines() if it.startswith(f"| [{way}]"))
    promised = [re.split("[,.]", cell.strip())[0] for cell in row.split("|")[2:-1]]
    assert observed == promised, f"{way}: the manual has {promised}, but the member {observed}"


if __name__ == "__main__":
    check(*sys.argv[1:4], sys.argv[4:])
