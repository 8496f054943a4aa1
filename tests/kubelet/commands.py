"""Runs commands, and reports progress."""

import json
import shlex
import subprocess
import time
from collections.abc import Callable
from typing import Any

from checks import Failure, require

STARTED = time.monotonic()


def report(message: str) -> None:
    print(f"{time.monotonic() - STARTED:4.0f} s  {message}")


def attempt(command: str, text: str = "") -> subprocess.CompletedProcess[str]:
    words = shlex.split(command)
    return subprocess.run(words, input=text, capture_output=True, text=True, timeout=600)


def run(command: str, text: str = "") -> str:
    ended = attempt(command, text)
    require(ended.returncode == 0, f"{command}: {ended.stdout[-1500:]}{ended.stderr[-1500:]}")
    return ended.stdout


def require_refusal(command: str, message: str, text: str = "") -> str:
    ended = attempt(command, text)
    require(ended.returncode != 0, f"{command} succeeded")
    output = ended.stdout + ended.stderr
    require(message in output, f"expected {message!r} from {command}: {output}")
    return output


def eventually(check: Callable[[], object], seconds: float = 240) -> None:
    """Repeats a check until it raises no failure. The pause leaves the processors to the nodes."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            check()
            return
        except Failure:
            if time.monotonic() > deadline:
                raise
        time.sleep(2)


def get(arguments: str) -> Any:
    return json.loads(run(f"kubectl get --output=json {arguments}"))


def create(*objects: dict[str, Any]) -> None:
    listed = {"apiVersion": "v1", "kind": "List", "items": objects}
    run("kubectl create --validate=false --filename=-", json.dumps(listed))
