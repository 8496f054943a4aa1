"""Installs the Helm chart at a real API server, and follows the procedures of docs/helm.md.

The real controllers create the pods, and kubelet.py runs them. Start this through `run chart`.
"""

import json
import os
import signal
import socket
import sys
import threading
import traceback
from pathlib import Path

import network
from chart import rolling_update, values
from chart.control_plane import get, kubectl, start_control_plane
from chart.image import Image
from chart.kubelet import DOMAIN, Kubelet
from chart.release import CLIENT_NAMESPACE, Release, require_refusal
from checks import Failure, require, wait_until
from main import report
from node import kubernetes_version, run


def main(binary: str, folder: Path) -> None:
    values.lint_and_refuse()
    report(f"helm lint passes; {len(values.INVALID)} invalid values are refused")
    values.render_for_each_release()
    values.render_as_subchart(folder)
    start_control_plane(folder, binary)
    values.validate_optional_values(folder)
    report(f"an API server {kubernetes_version()} accepts the optional values")
    network.create_namespace(CLIENT_NAMESPACE, f"{network.SUBNET}.2")
    image = Image(folder, binary)
    kubelet = Kubelet(image, folder)
    kubelet.start()

    plain, secure = Release(kubelet, "plain"), Release(kubelet, "tls")
    secure.use_tls(binary)
    secure.use_jwt_key()
    for release in (plain, secure):
        install_and_grow(release)
        shrink(release)
    join_with_authentication(plain, secure)
    restored = Release(kubelet, "restored")
    restored.use_backup_key(binary)
    lose_everything_and_restore(restored)
    complete_failed_install(Release(kubelet, "late"), binary)
    back_up_to_s3(Release(kubelet, "s3"))
    roll_back_and_lose_founder(Release(kubelet, "single"))
    rolling_update.behind_dns_cache(Release(kubelet, "cached"))


def install_and_grow(release: Release) -> None:
    notes = release.helm("install")
    release.verify(3)
    status = notes.split(" -- ")[1].splitlines()[0].split()
    pod, image = release.pod(0), release.kubelet.image
    mounts = [pod.mount(mount) for mount in pod.container["volumeMounts"]]
    run(image.command(pod.namespace, image.user, mounts, pod.environment(), status))
    allowed = f"get pdb {release.name} --output=jsonpath={{.status.disruptionsAllowed}}"
    wait_until("the budget allows one disruption", lambda: kubectl(allowed) == "1")

    # No upgrade has run yet, so only the hook's ConfigMap keeps pod 0 from founding again.
    lose_volume(release, 0, replicas=3)
    members = release.members()
    release.delete_pods(0, 1, 2, with_volumes=False)
    release.verify(3)
    require(release.members() == members, "a restart changed the members")
    report(f"{release.release}: installed; replaced pod 0's volume; restarted all at new addresses")

    pods = release.pods()
    release.helm("upgrade", "replicas=5")
    release.verify(5)
    require(pods < release.pods(), "scaling up restarted a member")
    lose_volume(release, 3, replicas=5)
    report(f"{release.release}: scaled from 3 to 5 without a restart; replaced pod 3's volume")


def lose_volume(release: Release, ordinal: int, replicas: int) -> None:
    before = release.members()
    release.delete_pods(ordinal, with_volumes=True)
    release.verify(replicas)
    changed = [name for name, member in release.members().items() if before[name] != member]
    require(changed == [f"{release.name}-{ordinal}"], f"the IDs of {changed} changed")


def shrink(release: Release) -> None:
    require_refusal(release.helm_command("upgrade", "replicas=3"), "set confirmScaleDownTo=3")
    for ordinal in (4, 3):
        release.client(f"member remove {release.name}-{ordinal}", release.host(0))
        # The kubelet restarts the removed member, which must not join again.
        release.wait_for_log(ordinal, "To rejoin as a new member")
    release.helm("upgrade", "replicas=3", "confirmScaleDownTo=3")
    release.verify(3)
    kubectl(f"delete pvc data-{release.name}-3 data-{release.name}-4")
    upgrade_with_restart(release, 3, "podAnnotations.restarted=once")
    report(f"{release.release}: scaled down to 3; restarted all in a rolling upgrade")


def upgrade_with_restart(release: Release, replicas: int, *settings: str) -> None:
    old = release.pods()
    release.helm("upgrade", *settings)
    wait_until("every pod is replaced", lambda: not old & release.pods())
    release.verify(replicas)


def join_with_authentication(plain: Release, secure: Release) -> None:
    for release in (plain, secure):
        release.client("user add root:password")
        release.client("auth enable")
    lose_volume(secure, 1, replicas=3)
    secure.helm("upgrade", "replicas=4")
    secure.verify(4)
    require_refusal(secure.client_command("member status", secure.host(0), 2380), "Error")
    secure.wait_for_log(0, "not an allowed host")
    secure.uninstall()
    report("tls: with authentication, replaced a volume and added a member; a client is no peer")

    plain.client_flags = ["--user=root:password"]
    plain.delete_pods(1, with_volumes=True)
    plain.wait_for_log(1, "--join needs a peer certificate")
    url = f"http://{plain.host(1)}.{DOMAIN}:2380"
    plain.client(f"member remove {plain.name}-1")
    plain.client(f"member add {plain.name}-1 --peer-urls={url}")
    plain.verify(3)
    plain.uninstall()
    report("plain: with authentication, a member joins only after `member add`")


def lose_everything_and_restore(release: Release) -> None:
    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    manifest = release.kubelet.folder / "archive.json"
    head = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "archive"}}
    manifest.write_text(json.dumps(head | {"spec": claim}))
    kubectl(f"create --filename={manifest}")
    release.helm("install", values.ARCHIVE)
    release.verify(3)
    release.uninstall()
    restore = release.helm_command("install", "restore.enabled=true")
    require_refusal(restore, "cannot restore beside the volumes")
    kubectl(f"delete configmap {release.name}-founded")
    require_refusal(release.helm_command("install"), "cannot found a cluster beside")
    run(release.helm_command("install", "allowFounding=false"))
    release.verify(3)
    require_refusal(release.helm_command("upgrade", "restore.enabled=true"), "only `helm install`")
    report(
        "a second install uses the retained volumes, and neither founds nor restores beside them"
    )

    point = wait_for_backup(release)
    release.client("del key --prefix")
    wait_for_backup(release)
    verify_backup(release)
    release.delete_pods(0, 1, 2, with_volumes=True)
    require_waiting(release, 0, 1, 2)
    release.uninstall()
    release.delete_volumes()
    require_refusal(release.helm_command("install"), "its volumes are gone")
    run(release.helm_command("install", "restore.enabled=true", point))
    release.helm("upgrade", "restore.enabled=false")
    claim = get(f"persistentvolumeclaims/data-{release.name}-0") or {}
    options = claim["metadata"]["annotations"].get("argocd.argoproj.io/sync-options")
    require(options == "Prune=false", f"Argo CD may prune the restored volume: {claim}")
    release.verify(3)
    lose_volume(release, 0, replicas=3)
    release.uninstall()
    report("with all volumes lost, no member founded a cluster; a restore brought every key back")


def wait_for_backup(release: Release) -> str:
    """Waits until the current state is archived, and returns the values that restore it."""
    status = {}

    def is_archived() -> bool:
        status.update(json.loads(release.client("backup status --write-out=json")))
        return bool(status["archivedRevision"] == status["revision"])

    wait_until("the archive has every write", is_archived)
    return f"restore.history={status['history']},restore.toRevision={status['revision']}"


def verify_backup(release: Release) -> None:
    """Runs the command of docs/reference/chart.md on a member's volumes, like `kubectl exec`."""
    pod, image = release.pod(0), release.kubelet.image
    mounts = [pod.mount(mount) for mount in pod.container["volumeMounts"]]

    def command(*flags: str) -> list[str]:
        args = [*image.entrypoint, "backup", "verify", "--backup-url=file:///backup/kv", *flags]
        return image.command(CLIENT_NAMESPACE, image.user, mounts, pod.environment(), args)

    require_refusal(command(), "failed verification")
    run(command("--backup-key-file=/backup-key/backup.key"))
    report("the archive is encrypted, and a member's pod can verify it")


def complete_failed_install(release: Release, binary: str) -> None:
    kubelet = release.kubelet
    kubelet.pending |= {f"{release.name}-{ordinal}" for ordinal in (0, 1)}
    require_refusal([*release.helm_command("install"), "--timeout=3s"], "post-install")
    require(get(f"configmaps/{release.name}-founded") is None, "founded without a quorum")
    kubelet.pending.clear()
    release.helm("upgrade", "replicas=4")
    release.verify(4)
    report("an upgrade with more replicas completed an install that had timed out")

    release.use_tls(binary)
    upgrade_with_restart(release, 4)
    report("a rolling upgrade turned on TLS")
    release.uninstall()


def back_up_to_s3(release: Release) -> None:
    """Checks only the key that signs a request. `.ci/nightly backup` tests uploads."""
    keys = "--from-literal=AWS_ACCESS_KEY_ID=test-id --from-literal=AWS_SECRET_ACCESS_KEY=test-key"
    kubectl(f"create secret generic s3 {keys}")
    url = "backup.url=s3://bucket/kv?endpoint=http://127.0.0.1:9000&region=test"
    release.helm("install", "replicas=1", url, "backup.secretName=s3")
    release.verify(1)
    with network.inside(release.pod(0).namespace):
        listener = socket.create_server(("127.0.0.1", 9000))
    listener.settimeout(60)
    with listener, listener.accept()[0] as connection:
        head = connection.recv(65536)
    require(b"Credential=test-id/" in head, f"the Secret's key did not sign {head!r}")
    release.uninstall()
    report("a member signs its S3 requests with the keys of the Secret")


def roll_back_and_lose_founder(release: Release) -> None:
    """The rollback returns to the objects of the install, which name pod 0 as the only founder."""
    release.helm("install", "replicas=1")
    release.helm("upgrade")
    run(["helm", "rollback", release.release, "1"])
    kubectl(f"scale statefulset {release.name} --replicas=2")
    release.verify(2)
    release.delete_pods(0, with_volumes=True)
    require_waiting(release, 0)
    survivor = release.pod(1)
    wait_until("the member without a quorum is not ready", lambda: not survivor.is_ready)
    require(survivor.passes("livenessProbe"), "a member without a quorum would be restarted")
    release.uninstall()
    report("after a rollback, a sole founder that lost its volume founded no second cluster")


def require_waiting(release: Release, *ordinals: int) -> None:
    for ordinal in ordinals:
        release.wait_for_log(ordinal, "cannot join the cluster")
    for ordinal in ordinals:
        log = release.pod(ordinal).log
        require("starting with an empty log" not in log.read_text(), f"{log} founded a cluster")


def exit_at_failure(failure: threading.ExceptHookArgs) -> None:
    """Ends the test at an error in a thread of the kubelet."""
    traceback.print_exception(failure.exc_value)
    print(f"FAILED: in the thread {failure.thread}", file=sys.stderr)
    os._exit(1)


if __name__ == "__main__":
    # The first process of a PID namespace receives only the signals that it handles.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("FAILED: received SIGTERM"))
    threading.excepthook = exit_at_failure
    try:
        main(sys.argv[1], Path(sys.argv[2]))
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
