"""The queries of Grafana dashboards, and etcd's mixin, which is evaluated from its sources."""

import json
import re
from pathlib import Path
from typing import Any

from members import run
from prometheus import JOB

VARIABLES = {"$job": JOB, "$cluster": JOB, "$__rate_interval": "1m"}
# Stands in for the Jsonnet library with which etcd's dashboard wraps its queries.
GRAFONNET = "{query: {prometheus: {new(source, expr): {expr: expr}, withLegendFormat(text): {}}}}"


def queries(dashboard: Any) -> list[str]:
    """Returns the distinct expressions at any depth, with the variables filled in."""
    expressions = re.findall(r'"expr": ("(?:[^"\\]|\\.)*")', json.dumps(dashboard))
    found = "\n".join(json.loads(text) for text in dict.fromkeys(expressions))
    for name, value in VARIABLES.items():
        found = found.replace(name, value)
    assert found, "the dashboard has no queries"
    return found.splitlines()


def evaluate_mixin(mixin: Path, folder: Path) -> tuple[str, list[str]]:
    """Returns etcd's alert rules, and the queries of its dashboard for new and for old Grafana."""
    library = folder / "jsonnet" / (mixin / "dashboards/g.libsonnet").read_text().split("'")[1]
    library.parent.mkdir(parents=True)
    library.write_text(GRAFONNET)
    program = """
        local mixin = import 'mixin.libsonnet';
        local targets = import 'dashboards/targets.libsonnet';
        {
          rules: mixin.prometheusAlerts,
          dashboards: [
            targets({datasource: {name: 'source'}}, mixin._config),
            (mixin {_config+:: {grafana7x: true}}).grafanaDashboards,
          ],
        }"""
    output = json.loads(run("jsonnet", "-J", mixin, "-J", folder / "jsonnet", "-e", program))
    return json.dumps(output["rules"]), queries(output["dashboards"])
