"""Does with etcd-sdk-python what programs do with it, while members are killed.

Start `raft-kv playground`, and then

    python3 -m venv target && target/bin/pip install -r requirements.txt
    target/bin/python main.py 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379

It ends with the first thing that is not as it should be.
"""

import sys
import threading
import time

import pyetcd
from lock import lock
from pyetcd.events import DeleteEvent
from pyetcd.exceptions import ConnectionFailedError, ConnectionTimeoutError, NoServerAvailableError

# How long a lease lives that nobody renews, in seconds.
TTL = 10
UNREACHABLE = (ConnectionFailedError, ConnectionTimeoutError, NoServerAvailableError)


def connect():
    members = (member.split(":") for member in sys.argv[1].split(","))
    # Another member is tried when one fails, and that one again a second later.
    endpoints = [pyetcd.Endpoint(host, int(port), secure=False, time_retry=1) for host, port in members]
    return pyetcd.MultiEndpointEtcd3Client(endpoints, timeout=20, failover=True)


def until_answered(call, *arguments, **options):
    """Calls until a member answers: this client leaves that to its users.

    What a member took that was killed may have happened; here it does no harm to do it twice.
    """
    while True:
        try:
            return call(*arguments, **options)
        except UNREACHABLE:
            time.sleep(0.1)


def changes(client, key, revision):
    """Yields each change of a key once, in order: when a stream breaks, the next begins where it ended."""
    while True:
        try:
            responses, _ = client.watch_response(key, start_revision=revision)
            for response in responses:
                yield from response.events
                revision = response.header.revision + 1
        except UNREACHABLE:
            time.sleep(0.1)


def members_are_killed():
    """Returns when every member was killed, the leader first, and runs again."""
    print("Kill the leader and start it again, then the other members; then press Enter.", flush=True)
    sys.stdin.readline()


def keys(client):
    client.put("greeting", "hello")
    swapped, _ = client.transaction(
        compare=[client.transactions.value("greeting") == "hello"],
        success=[client.transactions.put("greeting", "good bye")],
        failure=[client.transactions.get("greeting")],
    )
    assert swapped
    value, _ = client.get("greeting")
    assert value == b"good bye", value
    assert client.delete("greeting")


def watch(client):
    """The versions of a key are 1, 2, 3 and so on: none is missing, none is told twice."""
    revision = client.delete("watched", return_response=True).header.revision + 1
    threading.Thread(target=write_while_members_are_killed, daemon=True).start()
    for version, change in enumerate(changes(client, "watched", revision), start=1):
        assert change.version == version, f"version {change.version} in the place of {version}"
        if change.value == b"last":
            break


def write_while_members_are_killed():
    client = connect()
    killed = threading.Thread(target=members_are_killed, daemon=True)
    killed.start()
    while killed.is_alive():
        until_answered(client.put, "watched", "another")
        time.sleep(0.01)
    until_answered(client.put, "watched", "last")


def lease(client):
    """A key stays for as long as its lease is renewed, and goes when that is revoked."""
    granted = until_answered(client.lease, TTL)
    until_answered(client.put, "leased", "value", lease=granted)
    enough = threading.Event()
    renewals = threading.Thread(target=renew, args=(granted.id, enough), daemon=True)
    renewals.start()
    members_are_killed()
    # By then it would have expired, were it not renewed.
    time.sleep(TTL + 2)
    value, _ = until_answered(client.get, "leased")
    assert value == b"value", value
    enough.set()
    renewals.join()
    until_answered(granted.revoke)
    value, _ = until_answered(client.get, "leased")
    assert value is None, value


def renew(lease_id, enough):
    client = connect()
    while not enough.wait(TTL / 3):
        until_answered(lambda: list(client.refresh_lease(lease_id)))


def locking(client):
    """The second owner waits for the first, and gets a higher fencing token."""
    tokens = []

    def wait():
        with lock(connect(), "lock", ttl=30) as token:
            tokens.append(token)

    with lock(client, "lock", ttl=30) as first:
        waits = threading.Thread(target=wait, daemon=True)
        waits.start()
        while client.get_prefix_response("lock/").count < 2:
            time.sleep(0.1)
        members_are_killed()
        assert not tokens, "two own the lock"
    waits.join()
    assert tokens[0] > first, (first, tokens)


def election(client):
    """One candidate leads; the other follows when it resigns."""
    first = campaign(client, "first")
    waits = threading.Thread(target=campaign, args=(connect(), "second"), daemon=True)
    waits.start()
    members_are_killed()
    value, _ = until_answered(client.get, "leader")
    assert value == b"first", value
    until_answered(first.revoke)
    waits.join()
    value, _ = until_answered(client.get, "leader")
    assert value == b"second", value
    until_answered(client.delete, "leader")


def campaign(client, name):
    """Returns a lease when `name` leads, for as long as that lives. The client has no elections of its own."""
    granted = until_answered(client.lease, 60)
    while not until_answered(client.put_if_not_exists, "leader", name, lease=granted):
        found = until_answered(client.get_response, "leader")
        if found.count == 1:
            later = changes(client, "leader", found.header.revision + 1)
            next(change for change in later if isinstance(change, DeleteEvent))
    return granted


if __name__ == "__main__":
    with connect() as connected:
        for step in (keys, watch, lease, locking, election):
            step(connected)
