"""Running programs, and waiting for conditions."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path


def run(*command: str | Path) -> str:
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def spawn(log: Path, *command: str | Path) -> subprocess.Popen[bytes]:
    with open(log, "ab") as output:
        return subprocess.Popen(command, stdout=output, stderr=output)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    began = time.monotonic()
    while not condition():
        assert time.monotonic() - began < 120, f"timed out: {what}"
        time.sleep(0.5)
    print(f"{what} after {time.monotonic() - began:.0f} s")
