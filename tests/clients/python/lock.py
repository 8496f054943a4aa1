import contextlib
import os
import sys
import threading
import time
from collections.abc import Iterator

from pyetcd import MultiEndpointEtcd3Client as Client


@contextlib.contextmanager
def lock(client: Client, name: str, ttl: int = 10) -> Iterator[int]:
    """Holds a lock, and yields its fencing token. Ends the process if the lock may be lost."""
    expires, done = now() + ttl, threading.Event()
    lease = client.lease(ttl)
    key = f"{name}/{lease.id:x}".encode()

    def renew() -> None:
        nonlocal expires
        pause = ttl / 10
        while not done.wait(pause):
            sent, pause = now(), 0.1  # Retries while the client still avoids a failed member.
            with contextlib.suppress(Exception):
                is_held = lease.refresh()[0].TTL > 0 and client.get_response(key).count > 0
                expires, pause = (sent + ttl if is_held else 0), ttl / 10

    def guard() -> None:  # In a thread of its own, because a renewal can hang.
        while not done.wait(0.1):
            if now() > expires - 0.5:
                print(f"lost the lock {name}", file=sys.stderr, flush=True)
                os._exit(1)

    guardian = threading.Thread(target=guard, daemon=True)
    guardian.start()
    try:
        client.put(key, "", lease=lease)
        threading.Thread(target=renew, daemon=True).start()
        while not (token := token_if_oldest(client, name, key)):
            time.sleep(0.2)
        yield token
    finally:
        done.set()
        guardian.join()
        with contextlib.suppress(Exception):  # Otherwise the lease expires.
            lease.revoke()


def token_if_oldest(client: Client, name: str, key: bytes) -> int | None:
    with contextlib.suppress(Exception):  # The caller retries.
        queue = client.get_prefix_response(
            f"{name}/", sort_target="create", sort_order="ascend", limit=1
        )
        return queue.header.revision if queue.kvs[0].key == key else None


def now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)
