"""The list of tests that are expected to fail, read from exceptions.toml."""

import tomllib
from dataclasses import dataclass
from pathlib import Path

KINDS = {
    "files": "read or edit etcd's files",
    "log": "expect etcd's log lines",
    "deliberate": "expect behaviour that Raft-KV changes on purpose",
    "etcd": "fail with etcd too",
    "order": "depend on an earlier test in the same process",
    "internals": "depend on etcd's peer protocol or Go's runtime",
    "missing": "need a missing feature",
}


@dataclass(frozen=True)
class Expected:
    """An expected failure of a test or of a subtest, which is named `Test/subtest`."""

    name: str
    kind: str
    # Texts in the test's output. They keep the exception from hiding another failure.
    fails_with: list[str]
    # The time after which a test that waits forever is ended.
    timeout_seconds: int | None
    # The number of runs in which a test that depends on a race must fail once.
    attempts: int

    @property
    def test(self) -> str:
        """Returns the name of the top-level test."""
        return self.name.split("/")[0]


def load(suite: str) -> list[Expected]:
    """Returns the exceptions of a suite. Exits if the file has an invalid entry."""
    path = Path(__file__).with_name("exceptions.toml")
    found: dict[str, Expected] = {}
    for group in tomllib.loads(path.read_text()).get(suite, []):
        if group.get("kind") not in KINDS or not all(
            group.get(key) for key in ("tests", "reason", "fails_with")
        ):
            raise SystemExit(
                f"{path}: an entry needs tests, reason, fails_with and a kind "
                f"({', '.join(KINDS)}): {group}"
            )
        if not isinstance(group["fails_with"], list):
            raise SystemExit(f"{path}: fails_with must be a list of texts: {group}")
        limits = (group.get("timeout_seconds"), group.get("attempts", 1))
        for name in group["tests"]:
            if name in found:
                raise SystemExit(f"{path}: {name} is listed twice")
            found[name] = Expected(name, group["kind"], group["fails_with"], *limits)
    return list(found.values())
