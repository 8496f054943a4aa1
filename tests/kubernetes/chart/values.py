"""Checks of the chart's values, and of the fields that only a scheduler or a kubelet would use."""

import json
from pathlib import Path

from chart.control_plane import kubectl
from chart.release import CHART, IMAGE, require_refusal
from checks import require
from node import run

ARCHIVE = "backup.url=file:///backup/kv,backup.claimName=archive"
# Invalid values, and a part of the message that refuses them.
INVALID = {
    "image.repository=": "repository",
    "replicas=0": "replicas",
    "replicas=three": "replicas",
    "replicaCount=3": "replicaCount",
    "resources.limits.memory=512m": "memory",
    "resources.limits=null": "limits",
    "antiAffinity=hard": "preferred",
    "tls.peer.secret=peer": "secret",
    "backup.url=/mnt/backup": "file:///backup/",
    "backup.url=file:///backup/kv": "backup.claimName need each other",
    "backup.secretName=keys": "set backup.url",
    "backup.retention=7": "retention",
    "backup.keep=0": "keep",
    "backup.keySecretName=key": "set backup.url",
    "restore.enabled=true": "set backup.url",
    "restore.toTime=10m ago": "toTime",
    f"{ARCHIVE},restore.toTime=2026-01-01T00:00:00Z,restore.toRevision=5": "exclude each other",
    "extraArgs={--force-new-cluster}": "must not have --force-new-cluster",
    "extraArgs={--initial-cluster-state=new}": "must not have --initial-cluster-state",
    "extraArgs={-join=}": "extraArgs",
    "extraEnv[0].name=ETCD_JOIN": "must not have ETCD_JOIN",
}
# The values that no other scenario sets.
OPTIONAL = (
    "image.tag=v1,image.pullSecrets={registry},storage.className=fast,nodeSelector.disk=ssd,"
    "tolerations[0].operator=Exists,priorityClassName=high,serviceAccountName=store,"
    "podAnnotations.team=a,extraEnv[0].name=TZ,extraEnv[0].value=UTC,backup.retention=0,"
    "backup.keep=3,"
    "topologySpreadConstraints[0].maxSkew=1,topologySpreadConstraints[0].topologyKey=rack,"
    "topologySpreadConstraints[0].whenUnsatisfiable=DoNotSchedule,"
    "tls.client.secretName=client,tls.client.requireCertificate=false"
)


def lint_and_refuse() -> None:
    for values in (IMAGE, f"{IMAGE},{OPTIONAL},{ARCHIVE},restore.enabled=true"):
        run(["helm", "lint", "--strict", CHART, f"--set={values}"])
    for values, message in INVALID.items():
        require_refusal(template("kv", values), message)
    require_refusal(template("x" * 45, IMAGE), "Choose another release name")
    require("ETCD_INITIAL_CLUSTER" in run(template("kv", IMAGE)), "an install cannot found")
    for command in (
        template("kv", "allowFounding=false"),
        [*template("kv", IMAGE), "--is-upgrade"],
    ):
        require("ETCD_INITIAL_CLUSTER" not in run(command), f"{command} can found a cluster")
    # `helm upgrade --reuse-values` lacks the values that the installed chart did not have.
    for values in (ARCHIVE, f"{ARCHIVE},backup.keep=null,backup.keySecretName=null"):
        objects = run(template("kv", values))
        for name in ("backup-keep", "backup-key"):
            require(name not in objects, f"{values} gave {name}, which older images lack")


def validate_optional_values(folder: Path) -> None:
    """Has the API server validate the objects, which also refuses unknown fields."""
    manifest = folder / "optional.yaml"
    for affinity in ("required", "preferred"):
        values = f"{OPTIONAL},{ARCHIVE},restore.enabled=true,antiAffinity={affinity}"
        manifest.write_text(run(template("kv", values)))
        objects = json.loads(kubectl(f"apply --dry-run=server --output=json --filename={manifest}"))
        (members,) = (item for item in objects["items"] if item["kind"] == "StatefulSet")
        pod = members["spec"]["template"]["spec"]
        rules = pod["affinity"]["podAntiAffinity"]
        is_required = "requiredDuringSchedulingIgnoredDuringExecution" in rules
        require(is_required == (affinity == "required"), f"antiAffinity={affinity} gave {rules}")
        require(pod["nodeSelector"] == {"disk": "ssd"}, f"nodeSelector is missing in {pod}")
        args = pod["containers"][0]["args"]
        require("--client-cert-auth" not in args, f"requireCertificate=false gave {args}")
        require("--backup-keep=3" in args, f"backup.keep=3 gave {args}")


def template(release: str, values: str) -> list[str]:
    return ["helm", "template", release, CHART, f"--set={IMAGE}", f"--set={values}"]
