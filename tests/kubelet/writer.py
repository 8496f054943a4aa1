"""A client that writes throughout a scenario."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from checks import Failure, require, wait_until
from commands import report


class Writer:
    """Calls `write` with a new name after each pause, and notes the acknowledged names."""

    def __init__(self, write: Callable[[str], object], pause_seconds: float) -> None:
        self.acknowledged: list[str] = []
        self.errors: list[str] = []
        self.is_done = threading.Event()
        self.thread = threading.Thread(target=self.run, args=[write, pause_seconds], daemon=True)
        self.thread.start()
        self.wait_for_write()

    def run(self, write: Callable[[str], object], pause_seconds: float) -> None:
        while not self.is_done.wait(pause_seconds):
            name = f"written-{time.time_ns()}"
            try:
                write(name)
                self.acknowledged.append(name)
            except (OSError, Failure) as error:
                self.errors.append(str(error))

    def wait_for_write(self) -> None:
        count = len(self.acknowledged)
        wait_until("a write succeeds", lambda: len(self.acknowledged) > count, 240)

    @contextmanager
    def step(self, name: str, may_fail: bool = False) -> Iterator[None]:
        """Reports the writes during a step, and requires that none fails."""
        self.wait_for_write()
        written, failed = len(self.acknowledged), len(self.errors)
        yield
        self.wait_for_write()
        errors = self.errors[failed:]
        report(f"{name}: {len(self.acknowledged) - written} writes succeeded, {len(errors)} failed")
        require(may_fail or not errors, f"{name}: {errors}")

    def finish(self, read_all: Callable[[], str]) -> None:
        self.is_done.set()
        self.thread.join()
        found = read_all()
        lost = [name for name in self.acknowledged if name not in found]
        require(not lost, f"these acknowledged writes are lost: {lost}")
        report(f"all {len(self.acknowledged)} acknowledged writes are there")
