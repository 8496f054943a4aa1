"""The first process of a node. It runs containerd, the kubelet and kube-proxy, as systemd would."""

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

from checks import wait_until
from sandbox import confine, shell

SUBNET = "192.0.2"
# The test's own address, at which it also serves DNS.
GATEWAY = f"{SUBNET}.254"
REGISTRY = "localhost/test"
# A kubelet insists on these values, so files show them to it. The machine's stay as they are.
SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}


def pod_subnet(number: int) -> str:
    return f"10.244.{number}.0/24"


def configure(number: int) -> None:
    for index, (name, value) in enumerate(SYSCTLS.items()):
        Path(f"/run/sysctl{index}").write_text(f"{value}\n")
        shell(f"mount -n --bind /run/sysctl{index} /proc/sys/{name}")
    shell("mount -n --make-rshared /", f"hostname n{number}")
    addresses = {"type": "host-local", "subnet": pod_subnet(number)}
    plugin = {"type": "ptp", "ipam": addresses | {"routes": [{"dst": "0.0.0.0/0"}]}}
    network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [plugin]}
    for name, text in {
        "machine-id": f"{number:032}",
        "hosts": f"127.0.0.1 localhost\n{SUBNET}.{number} n{number}",
        "resolv.conf": f"nameserver {GATEWAY}",
        "cni/net.d/pods.conflist": json.dumps(network),
        "containerd/config.toml": f"""version = 2
            disabled_plugins = [
                "io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{REGISTRY}/pause:1"
            restrict_oom_score_adj = true
            disable_apparmor = true
            cni.bin_dir = "{Path(str(shutil.which("ptp"))).parent}"
        """,
    }.items():
        Path("/etc", name).parent.mkdir(parents=True, exist_ok=True)
        Path("/etc", name).write_text(f"{text}\n")
    wait_until("the node has its link", Path("/sys/class/net/eth0").exists)
    shell(
        f"ip link set eth0 up && ip address add {SUBNET}.{number}/24 dev eth0",
        f"ip route add default via {GATEWAY} && ip route add blackhole {pod_subnet(number)}",
        *(f"ip route add {pod_subnet(n)} via {SUBNET}.{n}" for n in {1, 2, 3} - {number}),
        "echo 1 >/proc/sys/net/ipv4/ip_forward",
    )


def supervise(folder: Path, number: int) -> None:
    """Starts each service once its file exists, and again whenever it exits."""
    kubelet = "/var/lib/kubelet/config.yaml"
    services = {
        "/etc/containerd/config.toml": "containerd",
        kubelet: f"kubelet --config={kubelet} --node-ip={SUBNET}.{number} "
        "--kubeconfig=/etc/kubernetes/kubelet.conf "
        "--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf",
        f"{folder}/proxy.conf": f"kube-proxy --kubeconfig={folder}/proxy.conf --oom-score-adj=0 "
        "--proxy-mode=nftables --cluster-cidr=10.244.0.0/16 --conntrack-max-per-core=0 "
        "--conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0",
    }
    running: dict[str, subprocess.Popen[bytes]] = {}
    while True:
        for file, command in services.items():
            if file not in running and os.path.exists(file):
                with open(f"/var/log/{command.split()[0]}.log", "ab") as log:
                    running[file] = subprocess.Popen(command.split(), stdout=log, stderr=log)
        time.sleep(1)
        # This also collects the orphans, which are the first process's children.
        while ended := os.waitpid(-1, os.WNOHANG)[0]:
            running = {file: it for file, it in running.items() if it.pid != ended}


if __name__ == "__main__":
    folder, number = Path(sys.argv[1]), int(sys.argv[2])
    confine(folder, folder / f"n{number}")
    configure(number)
    supervise(folder, number)
