"""Writes the archives of the images that every node imports."""

import hashlib
import io
import json
import re
import shutil
import tarfile
from pathlib import Path

from commands import attempt, run
from node_init import REGISTRY

CHART = Path("packaging/chart")
VERSION = (CHART / "Chart.yaml").read_text().split("appVersion: ")[1].split()[0]


def of_product(folder: Path, binary: str, stage: str, tag: str) -> None:
    """Builds a stage of the Dockerfile, as `cargo xtask dist --image` does."""
    policy = Path("/etc/containers/policy.json")
    policy.parent.mkdir(exist_ok=True)
    policy.write_text(json.dumps({"default": [{"type": "insecureAcceptAnything"}]}))
    run(f"strip -o {folder}/stripped {binary}")
    archive = folder / f"{stage}-{tag}.image"
    run(
        f"env SOURCE_DATE_EPOCH=1 packaging/container/make-image {folder}/stripped LICENSE amd64 "
        f"{REGISTRY}/{stage}:{tag} {archive}.gz {stage}"
    )
    run(f"gunzip {archive}.gz")


def of_pause(folder: Path) -> None:
    write(folder, "pause:1", {}, ["/bin/busybox", "sleep", "2000000000"])


def of_etcd(folder: Path, peer: str, tag: str) -> None:
    files = {
        path: Path(path).read_bytes() for path in re.findall(r"/\S+", attempt(f"ldd {peer}").stdout)
    }
    files["/bin/peer"] = Path(peer).read_bytes()
    files["/bin/etcd"] = b'#!/bin/busybox sh\nexec peer etcd "$@"\n'
    write(folder, f"etcd:{tag}", files, [])


def write(folder: Path, name: str, files: dict[str, bytes], entry_point: list[str]) -> None:
    """Writes an image of BusyBox and these files."""
    layer = archive_of(files | {"/bin/busybox": Path(str(shutil.which("busybox"))).read_bytes()})
    layers = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    settings = {"Env": ["PATH=/bin"], "Entrypoint": entry_point}
    config = {"os": "linux", "architecture": "amd64", "config": settings, "rootfs": layers}
    manifest = [{"Config": "config", "Layers": ["layer"], "RepoTags": [f"{REGISTRY}/{name}"]}]
    documents = {
        "config": json.dumps(config).encode(),
        "manifest.json": json.dumps(manifest).encode(),
    }
    (folder / f"{name.replace(':', '-')}.image").write_bytes(
        archive_of(documents | {"layer": layer})
    )


def archive_of(files: dict[str, bytes]) -> bytes:
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w") as archive:
        for name, contents in files.items():
            entry = tarfile.TarInfo(name.lstrip("/"))
            entry.size, entry.mode = len(contents), 0o755
            archive.addfile(entry, io.BytesIO(contents))
    return written.getvalue()
