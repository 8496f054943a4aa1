"""The flags and probes of a static Pod manifest. Reads only the YAML layout that kubeadm writes."""

import re
from dataclasses import dataclass
from pathlib import Path

from checks import Failure, require


@dataclass(frozen=True)
class Probe:
    scheme: str
    host: str
    port: int
    path: str
    timeout_seconds: int


@dataclass(frozen=True)
class Manifest:
    flags: list[str]
    probes: list[Probe]

    def with_flags(self, values: dict[str, str]) -> "Manifest":
        """Returns a copy in which these flags are replaced or added."""
        flags = [flag for flag in self.flags if flag.partition("=")[0] not in values]
        return Manifest(flags + [f"{name}={value}" for name, value in values.items()], self.probes)


def read_manifest(root: Path, name: str) -> Manifest:
    """Reads a manifest of the node whose file system is `root`. Only paths in flags are changed."""
    text = (root / f"etc/kubernetes/manifests/{name}.yaml").read_text()
    command = find(r"^  - command:\n((?:    - .*\n)+)", text)
    flags = [line.removeprefix("    - ") for line in command.splitlines()[1:]]
    require(all(flag.startswith("--") for flag in flags), f"{name}.yaml: unexpected flags: {flags}")
    probes = [read_probe(text, kind) for kind in ("startup", "liveness", "readiness")]
    return Manifest([flag.replace("=/", f"={root}/", 1) for flag in flags], probes)


def read_probe(text: str, kind: str) -> Probe:
    block = find(rf"^    {kind}Probe:\n((?:      .*\n)+)", text)
    port = find(r" port: (.*)", block)
    if not port.isdigit():
        port = find(rf"containerPort: (\d+)\n +name: {port}$", text)
    return Probe(
        scheme=find(r" scheme: (.*)", block),
        host=find(r" host: (.*)", block),
        port=int(port),
        path=find(r" path: (.*)", block),
        timeout_seconds=int(find(r" timeoutSeconds: (.*)", block)),
    )


def find(pattern: str, text: str) -> str:
    """Returns the first group of the first match."""
    match = re.search(pattern, text, re.MULTILINE)
    if match is None:
        raise Failure(f"a file of kubeadm has no match for {pattern}; update the pattern")
    return match[1]
