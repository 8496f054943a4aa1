"""A release of the chart, with the commands of its operator and of a client."""

import secrets
import shutil
import subprocess

from chart.control_plane import kubectl
from chart.image import Mount
from chart.kubelet import DOMAIN, Kubelet, Pod
from checks import require, wait_until
from node import run

CHART = "packaging/chart"
IMAGE = "image.repository=raft-kv"
CLIENT_NAMESPACE = "client"


class Release:
    def __init__(self, kubelet: Kubelet, name: str) -> None:
        self.kubelet = kubelet
        self.release, self.name = name, f"{name}-raft-kv"
        # Only rolling_update.py has a DNS cache, for which these pauses are needed.
        self.values = [IMAGE, "minReadySeconds=0", "preStopSeconds=0"]
        self.client_flags: list[str] = []
        self.mounts: list[Mount] = []
        self.keys: list[str] = []

    def helm_command(self, action: str, *values: str) -> list[str]:
        settings = [f"--set={value}" for value in (*self.values, *values)]
        return ["helm", action, self.release, CHART, "--timeout=90s", *settings]

    def helm(self, action: str, *values: str) -> str:
        """Installs or upgrades. The values also apply to later calls."""
        self.values += values
        return run(self.helm_command(action))

    def use_tls(self, binary: str) -> None:
        """Creates the certificates and Secrets as docs/helm.md does."""
        folder = self.kubelet.folder / f"{self.name}.certificates"
        members = f"*.{self.name}-members.{DOMAIN}"
        hosts = {
            "client": f"{members},{self.name}.{DOMAIN}",
            "peer": f"{members},{self.name}-join.{DOMAIN}",
        }
        run(
            [
                binary,
                "cert",
                f"--dir={folder}",
                *(f"--member={port}={hosts[port]}" for port in hosts),
            ]
        )
        for port in hosts:
            kubectl(
                f"create secret generic {self.name}-{port} --from-file={folder}/ca.crt "
                f"--from-file=tls.crt={folder}/member-{port}.crt "
                f"--from-file=tls.key={folder}/member-{port}.key"
            )
            self.values.append(f"tls.{port}.secretName={self.name}-{port}")
        for path in (folder, *folder.iterdir()):
            shutil.chown(path, int(self.kubelet.image.user.split(":")[0]))
        self.mounts = [Mount(folder, "/pki", is_read_only=True)]
        self.client_flags = [
            "--cacert=/pki/ca.crt",
            "--cert=/pki/client-root.crt",
            "--key=/pki/client-root.key",
        ]

    def use_backup_key(self, binary: str) -> None:
        """Creates the key of the archive and its Secret as docs/helm.md does."""
        path = self.kubelet.folder / f"{self.name}.key"
        run([binary, "backup", "keygen", str(path)])
        kubectl(f"create secret generic {self.name}-backup-key --from-file=backup.key={path}")
        self.values.append(f"backup.keySecretName={self.name}-backup-key")

    def use_jwt_key(self) -> None:
        """Mounts a key as in docs/reference/chart.md. A member starts only if it can read it."""
        kubectl(f"create secret generic {self.name}-jwt --from-literal=key={secrets.token_hex(32)}")
        self.values += [
            f"extraVolumes[0].name=jwt,extraVolumes[0].secret.secretName={self.name}-jwt",
            "extraVolumeMounts[0].name=jwt,extraVolumeMounts[0].mountPath=/jwt",
            r"extraArgs[0]=--auth-token=jwt\,priv-key=/jwt/key\,sign-method=HS256",
        ]

    def client_command(self, arguments: str, host: str = "", port: int = 2379) -> list[str]:
        """Returns a client command for one member, or by default for the client Service."""
        image, endpoint = self.kubelet.image, f"--endpoints={host or self.name}.{DOMAIN}:{port}"
        args = [*image.entrypoint, endpoint, *self.client_flags, *arguments.split()]
        return image.command(CLIENT_NAMESPACE, image.user, self.mounts, {}, args)

    def client(self, arguments: str, host: str = "") -> str:
        return run(self.client_command(arguments, host))

    def host(self, ordinal: int) -> str:
        return f"{self.name}-{ordinal}.{self.name}-members"

    def pod(self, ordinal: int) -> Pod:
        return self.kubelet.pods[f"{self.name}-{ordinal}"]

    def pods(self) -> set[Pod]:
        """Returns the pods of the members, without those of Jobs."""
        return {
            pod for pod in self.kubelet.pods.values() if pod.name.rpartition("-")[0] == self.name
        }

    def members(self) -> dict[str, str]:
        """Returns the members' IDs by name."""
        rows = (line.split(", ") for line in self.client("member list").splitlines())
        return {row[2]: row[0] for row in rows}

    def verify(self, replicas: int) -> None:
        """Waits for that many voters, writes a key, and reads all written keys at each member."""

        def is_complete() -> bool:
            if [pod.is_serving() for pod in self.pods()] != [True] * replicas:
                return False
            rows = [row for row in self.client("member status").splitlines() if ", gone" not in row]
            return [", voter" in row and "up to date" in row for row in rows] == [True] * replicas

        wait_until(f"{self.name} has {replicas} ready voters and no other member", is_complete)
        self.keys.append(f"key{len(self.keys):03}")
        self.client(f"put {self.keys[-1]} value")
        for ordinal in range(replicas):
            found = self.client("get key --prefix --keys-only", self.host(ordinal)).split()
            require(found == self.keys, f"{self.name}-{ordinal} has {found}, not {self.keys}")

    def delete_pods(self, *ordinals: int, with_volumes: bool) -> None:
        """Deletes the pods at the same time, and waits until their successors have started."""
        old = {self.pod(ordinal) for ordinal in ordinals}
        names = {pod.name for pod in old}
        self.kubelet.pending |= names
        if with_volumes:
            kubectl("delete pvc " + " ".join(f"data-{name}" for name in names))
        kubectl("delete pod --wait=false " + " ".join(names))
        wait_until(f"{names} have stopped", lambda: not old & self.pods())
        self.kubelet.pending -= names
        wait_until(f"{names} have started", lambda: names <= self.kubelet.pods.keys())

    def wait_for_log(self, ordinal: int, text: str) -> None:
        log = self.pod(ordinal).log
        wait_until(f"{log} has {text!r}", lambda: text in log.read_text())

    def uninstall(self) -> None:
        run(["helm", "uninstall", self.release])
        wait_until(f"the pods of {self.name} are gone", lambda: not self.pods())

    def delete_volumes(self) -> None:
        labels = f"app.kubernetes.io/instance={self.release},app.kubernetes.io/component=member"
        kubectl(f"delete pvc --selector={labels}")


def require_refusal(command: list[str], message: str) -> None:
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    require(result.returncode != 0, f"{' '.join(command)} succeeded")
    require(
        message in result.stderr, f"expected {message!r} from {' '.join(command)}: {result.stderr}"
    )
