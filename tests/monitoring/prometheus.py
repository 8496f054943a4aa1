"""A Prometheus server that scrapes the cluster and evaluates rules every second."""

import json
import re
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from cluster import MEMBERS, Cluster
from members import spawn

ADDRESS = "127.0.0.1:9090"
# Matches the selectors of both etcd's rules and Raft-KV's.
JOB = "etcd-raft-kv"


def start(cluster: Cluster, folder: Path, rules: dict[str, str]) -> None:
    """Loads each text of rules, with every `for` shortened to 3 s and no other change."""
    for name, text in rules.items():
        (folder / name).write_text(re.sub(r'(\bfor"?: "?)\d+m', r"\g<1>3s", text))
    scrape = {
        "job_name": JOB,
        "scheme": "https",
        "tls_config": cluster.tls_files,
        "static_configs": [{"targets": [cluster.endpoint(name) for name in MEMBERS]}],
    }
    settings = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": list(rules),
        "scrape_configs": [scrape],
    }
    (folder / "prometheus.json").write_text(json.dumps(settings))
    spawn(
        folder / "prometheus.log", "prometheus", f"--config.file={folder}/prometheus.json",
        f"--storage.tsdb.path={folder}/prometheus", f"--web.listen-address={ADDRESS}",
    )  # fmt: skip


def call(path: str, **parameters: str) -> Any:
    url = f"http://{ADDRESS}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
    try:
        with urllib.request.urlopen(url, timeout=30) as response:
            return json.load(response)["data"]
    except urllib.error.HTTPError as error:
        raise AssertionError(f"{path} {parameters}: {error.read().decode()}") from error


def is_ready() -> bool:
    try:
        urllib.request.urlopen(f"http://{ADDRESS}/-/ready", timeout=30).close()
    except OSError:
        return False
    return True


def query(expression: str) -> list[tuple[dict[str, str], float]]:
    """Returns the labels and the value of each result that is a number."""
    samples = call("query", query=expression)["result"]
    return [(it["metric"], float(it["value"][1])) for it in samples if it["value"][1] != "NaN"]


def rules() -> list[dict[str, Any]]:
    return [rule for group in call("rules")["groups"] for rule in group["rules"]]


def firing() -> set[str]:
    """Returns the names of the firing alerts, and checks that their texts were expanded."""
    alerts = [alert for alert in call("alerts")["alerts"] if alert["state"] == "firing"]
    for alert in alerts:
        summary = alert["annotations"]["summary"]
        # A label that does not exist expands to nothing.
        assert not re.search(r"<error|^ |  | \.$|-- ", summary), f"a summary is incomplete: {alert}"
    return {alert["labels"]["alertname"] for alert in alerts}


def absent_metrics(expression: str) -> set[str]:
    """Returns the metrics of the selectors in an expression that have never matched a series."""
    selectors = list(re.finditer(r"(\w+)\{[^}]*\}", expression))
    is_bare = re.search(r"\b(up|(etcd|raftkv|grpc_server|process)_\w+)\b(?!\{)", expression)
    assert selectors and not is_bare, f"a selector has no job matcher in {expression}"
    return {found[1] for found in selectors if not call("series", **{"match[]": found[0]})}
