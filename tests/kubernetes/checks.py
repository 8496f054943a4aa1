"""Assertions, and waiting for conditions."""

import time
from collections.abc import Callable


class Failure(Exception):
    """A check failed. The message says which."""


def require(condition: bool, message: str) -> None:
    if not condition:
        raise Failure(message)


def wait_until(description: str, condition: Callable[[], bool], seconds: float = 120) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        require(time.monotonic() < deadline, f"timed out after {seconds} s: {description}")
        time.sleep(0.1)
