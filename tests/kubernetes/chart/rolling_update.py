"""A rolling update with the chart's default pauses, while DNS caches the pods' old addresses."""

import itertools
import threading
import time

from chart.control_plane import OPENER
from chart.release import IMAGE, Release
from checks import require, wait_until
from main import report

CACHE_SECONDS = 30
# Allows for an election on a loaded machine. A lost quorum lasts until the cache expires.
PAUSE_SECONDS_MAX = 8


def behind_dns_cache(release: Release) -> None:
    release.values = [IMAGE]
    release.helm("install")
    release.verify(3)
    # Pod 0 stops last, when only its links connect the other two.
    release.client(f"move-leader {release.members()[f'{release.name}-0']}", leader_of(release))
    release.kubelet.cache_seconds = CACHE_SECONDS

    written, is_done = [time.monotonic()], threading.Event()
    for ordinal in range(3):
        threading.Thread(target=write, args=[release, ordinal, written, is_done]).start()
    try:
        old = release.pods()
        release.helm("upgrade", "podAnnotations.restarted=once")
        wait_until("every pod is replaced", lambda: not old & release.pods(), 300)
        replaced = time.monotonic()
        wait_until("a member takes a write", lambda: written[-1] > replaced + 1)
    finally:
        is_done.set()
    pause = max(later - earlier for earlier, later in itertools.pairwise(sorted(written)))
    require(pause < PAUSE_SECONDS_MAX, f"no member took a write for {pause:.1f} s")
    release.kubelet.cached.clear()
    release.verify(3)
    report(f"behind a DNS cache of {CACHE_SECONDS} s, a rolling update paused for {pause:.1f} s")


def leader_of(release: Release) -> str:
    hosts = map(release.host, range(3))
    return next(host for host in hosts if ", true, " in release.client("endpoint status", host))


def write(release: Release, ordinal: int, written: list[float], is_done: threading.Event) -> None:
    """Writes at a pod's present address, and notes the time of each success."""
    while not is_done.wait(0.1):
        try:
            url = f"http://{release.pod(ordinal).address}:2379/v3/kv/put"
            OPENER.open(url, b'{"key": "YQ=="}', timeout=2).close()
        except (KeyError, OSError):
            continue
        written.append(time.monotonic())
