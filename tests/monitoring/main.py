"""Checks the alert rules and the dashboard: as files, and then against a running cluster.

etcd's standard rules and dashboard run against the same cluster.
"""

import json
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import dashboards
import prometheus
import rule_cases
from cluster import MEMBERS, Cluster
from members import run, wait_until

BINARY, FOLDER, MIXIN = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
CHART = Path("packaging/chart").resolve()
RULES = CHART / "monitoring/alerts.yaml"
ALERTS = re.findall(r"- alert: (\w+)", RULES.read_text())
QUERIES = dashboards.queries(json.loads((CHART / "monitoring/dashboard.json").read_text()))
SERIES_MAX = 600
LOAD = "bench mixed --clients=6 --rate=100 --key-space=100 --duration=10m"

# etcd's names that break Prometheus' rule for the suffix `_total`. They break it in etcd too.
ILL_FORMED = {
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_server_health_failures",
    "etcd_server_health_success",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_snapshot_apply_in_progress_total",
}
# The metrics that etcd's mixin uses and that a member with the default flags lacks.
ABSENT = {
    "etcd_disk_backend_commit_duration_seconds_bucket": "there is no backend database",
    "grpc_server_handling_seconds_bucket": "it needs --metrics=extensive, as in etcd",
}


def check_files() -> None:
    run("promtool", "check", "rules", "--lint-fatal", RULES)
    rule_cases.check(RULES, ALERTS, FOLDER)
    page = Path("docs/reference/alerts.md").read_text()
    documented = re.findall(r"^\| `(RaftKv\w+)`", page, re.M)
    assert documented == ALERTS, (
        f"the manual's alerts differ in order or in {set(documented) ^ set(ALERTS)}"
    )


def check_chart() -> None:
    values = "image.repository=raft-kv,access=closed"
    render = ("helm", "template", "kv", CHART, "--namespace=store")
    assert "monitoring.coreos.com" not in run(*render, f"--set={values}"), (
        "monitoring is on by default"
    )
    values += ",monitoring.podMonitor=true,monitoring.prometheusRule=true,monitoring.labels.team=a"
    run("helm", "lint", "--strict", CHART, f"--set={values}")
    output = run(*render, f"--set={values}", "--show-only=templates/monitoring.yaml")
    _, monitor, rule = output.split("---\n")
    assert "team: a" in monitor and "team: a" in rule, output
    assert 'replacement: "store/kv-raft-kv"' in monitor, monitor
    assert set(re.findall(r"job=[^,}]*", rule)) == {'job="store/kv-raft-kv"'}, rule
    (FOLDER / "chart.yaml").write_text(textwrap.dedent(rule.partition("\nspec:\n")[2]))
    assert f"{len(ALERTS)} rules found" in run("promtool", "check", "rules", FOLDER / "chart.yaml")
    print("the chart renders the same rules for its own job")


def check_names(cluster: Cluster) -> None:
    for name in cluster.processes:
        page = cluster.page(name, "/metrics")
        done = subprocess.run(
            ["promtool", "check", "metrics"], input=page, capture_output=True, text=True
        )
        findings = (done.stdout + done.stderr).splitlines()
        assert {line.split()[0] for line in findings} == ILL_FORMED, findings
        assert all('"_total" suffix' in line for line in findings), findings


def check_healthy(etcd_queries: list[str]) -> None:
    wait_until("Prometheus runs", prometheus.is_ready)
    wait_until(
        "each member was scraped 45 times",
        lambda: len(prometheus.query("sum_over_time(up[5m]) >= 45")) == len(MEMBERS),
    )
    # The first seconds are left out, because Prometheus evaluates rules before it has targets.
    fired = prometheus.query('count_over_time(ALERTS{alertstate="firing"}[40s])')
    assert not fired, f"alerts fired on a healthy cluster: {fired}"

    for query in QUERIES:
        assert prometheus.query(query), f"no data for {query}"
    print(f"no alert fires, and all {len(QUERIES)} queries of the dashboard return data")

    empty = [query for query in etcd_queries if not prometheus.query(query)]
    print(f"etcd's dashboards: {len(empty)} of {len(etcd_queries)} queries return no data")
    for query in empty:
        explain_absence(query, prometheus.absent_metrics(query))
    for rule in prometheus.rules():
        if rule["name"] not in ALERTS and (absent := prometheus.absent_metrics(rule["query"])):
            explain_absence(f"the alert {rule['name']}", absent)


def explain_absence(user: str, metrics: set[str]) -> None:
    assert metrics and metrics <= set(ABSENT), f"no data for {user}; absent metrics: {metrics}"
    for metric in metrics:
        print(f"  no data for {user}: {ABSENT[metric]}")


def wait_for_alerts(*names: str) -> None:
    wait_until(f"{', '.join(names)} fired", lambda: set(names) <= prometheus.firing())


def lose_members(cluster: Cluster) -> None:
    cluster.kill(cluster.leader())
    wait_for_alerts(
        "RaftKvMemberDown", "RaftKvPeerDisconnected", "RaftKvNoQuorumMargin", "etcdMembersDown"
    )
    wait_for_alerts("RaftKvToleranceReduced")
    quorum_alerts = {"RaftKvNoLeader", "etcdNoLeader", "etcdInsufficientMembers"}
    wait_until("the others have a leader", lambda: cluster.succeeds("endpoint health"))
    assert not quorum_alerts & prometheus.firing(), (
        "the loss of one member counts as that of the quorum"
    )

    cluster.kill(cluster.leader())
    load = cluster.start_client(f"{LOAD} --clients=200")
    wait_for_alerts(
        *sorted(quorum_alerts),
        "RaftKvRequestsFailing",
        "RaftKvRequestsSlow",
        "etcdHighNumberOfFailedGRPCRequests",
    )
    load.kill()
    cluster.kill(*cluster.processes)
    wait_for_alerts("RaftKvClusterDown")


def restart_with_small_quota(cluster: Cluster) -> None:
    for name in MEMBERS:
        cluster.start(
            name,
            "--quota-backend-bytes=4000000",
            "--metrics=extensive",
            "--corrupt-check-time=2s",
        )
    outage = {"ClusterDown", "MemberDown", "PeerDisconnected", "NoLeader", "NoQuorumMargin"}
    outage = {f"RaftKv{name}" for name in outage}
    wait_until("the alerts of the outage ended", lambda: not outage & prometheus.firing())
    wait_until("the members are healthy", lambda: cluster.succeeds("endpoint health"))


def lose_archive(cluster: Cluster) -> None:
    wait_until("the backup runs", lambda: cluster.succeeds("backup status"))
    names = "RaftKvBackup(Gap|Unverified|CleanupFailing)"
    fired = prometheus.query(
        f'count_over_time(ALERTS{{alertname=~"{names}",alertstate="firing"}}[1h])'
    )
    assert not fired, f"elections and restarts fired {fired}"
    for history in list(cluster.archive.iterdir()):
        history.rename(FOLDER / f"lost-{history.name}")
    wait_for_alerts("RaftKvBackupGap")
    wait_until("the backup runs again", lambda: "RaftKvBackupFailing" not in prometheus.firing())


def exhaust_resources(cluster: Cluster) -> None:
    run(*cluster.client("put team/b 1"))
    cluster.renew_certificate("m2", days=5)
    short = 'raftkv_certificate_lifetime_seconds{flag="cert-file"} < 6 * 86400'
    wait_until("m2 has a short-lived certificate", lambda: prometheus.query(short))
    cluster.age_certificate("m1")
    wait_for_alerts("RaftKvCertificateExpiring", "RaftKvPrefixQuotaNearlyFull")
    expiring = prometheus.query('ALERTS{alertname="RaftKvCertificateExpiring"}')
    assert {labels["instance"] for labels, _ in expiring} == {cluster.endpoint("m1")}, expiring

    # A file in the place of the archive's directory refuses even root.
    cluster.archive.rename(FOLDER / "moved-archive")
    cluster.archive.touch()
    # Each put has its own key, because the leader would discard overwritten values.
    load = cluster.start_client(
        "bench put --clients=1 --rate=20 --sequential --value-size=50000 --duration=2m"
    )
    wait_for_alerts(
        "RaftKvBackupFailing", "RaftKvQuotaNearlyFull", "RaftKvAlarm", "etcdDatabaseQuotaLowSpace"
    )
    load.kill()

    with open(min((FOLDER / "m2").rglob("*.wal")), "r+b") as segment:
        segment.seek(16384)
        segment.write(b"corrupt" * 1000)
    wait_for_alerts("RaftKvCorruptionFound")


def check_selectors() -> None:
    """Runs last, because the series of an alarm exists only once there was one."""
    expressions = list(QUERIES)
    for rule in prometheus.rules():
        assert rule["health"] == "ok", f"{rule['name']}: {rule.get('lastError')}"
        if rule["name"] in ALERTS:
            expressions.append(rule["query"])
    for expression in expressions:
        assert not (absent := prometheus.absent_metrics(expression)), (
            f"{absent} absent in {expression}"
        )
    assert not prometheus.absent_metrics('grpc_server_handling_seconds_bucket{grpc_type="unary"}')
    print("every selector of the alerts and the dashboard matches a series")


def check_series(flags: str, window: str) -> None:
    most = prometheus.query(f"max_over_time(scrape_samples_scraped[{window}])")
    counts = [int(count) for _, count in most]
    assert max(counts) < SERIES_MAX, counts
    print(f"most series of each member {flags}: {counts}")


def main() -> None:
    check_files()
    check_chart()
    etcd_rules, etcd_queries = dashboards.evaluate_mixin(MIXIN, FOLDER)

    cluster = Cluster(BINARY, FOLDER)
    for name in MEMBERS:
        cluster.start(name)
    wait_until("the members are healthy", lambda: cluster.succeeds("endpoint health"))
    wait_until("the backup runs", lambda: cluster.succeeds("backup status"))
    wait_until("a quota is set", lambda: cluster.succeeds("quota set team/ --keys=2"))
    run(*cluster.client("put team/a 1"))
    clients = [cluster.start_client(it) for it in (LOAD, "watch --prefix bench/", "lock name")]
    prometheus.start(
        cluster, FOLDER, {"raft-kv.rules": RULES.read_text(), "etcd.rules": etcd_rules}
    )
    check_healthy(etcd_queries)
    check_names(cluster)

    lose_members(cluster)
    check_series("with the default flags", "1h")
    for client in clients:
        client.kill()
    restart_with_small_quota(cluster)
    lose_archive(cluster)
    exhaust_resources(cluster)
    check_names(cluster)
    check_selectors()
    check_series("with --metrics=extensive", "10s")


main()
