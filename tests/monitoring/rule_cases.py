"""Made-up series on which each alert must fire, and similar ones on which it must not."""

import json
import re
from pathlib import Path
from typing import Any

from members import run

DAY = 86400
PUTS = 'grpc_server_handled_total{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_code="%s"}'
LOCKS = PUTS.replace("etcdserverpb.KV", "v3lockpb.Lock")
SYNCS = 'etcd_disk_wal_fsync_duration_seconds_bucket{le="%s"}'
PINGS = 'etcd_network_peer_round_trip_time_seconds_bucket{To="b",le="%s"}'
BACKUP = 'raftkv_backup_state{state="%s"}'
FOLLOW = 'raftkv_follow_state{state="%s"}'
IMPAIRMENT = 'raftkv_impairment{impairment="%s"}'
FOLLOW_STATES = ("primary", "copying", "following", "broken", "promoting", "promoted", "fenced")

# Selectors without the job, and their samples in promtool's notation, one for each minute. A number
# stands for a constant. A selector that ends with `@b` is that of a second member.
Series = dict[str, str | float]


def ailment(name: str, minutes: int) -> tuple[int, list[Series], list[Series]]:
    """Returns the cases of an alert on a lasting ailment. A brief or another one stays quiet."""
    own, other = (f'raftkv_member_ailment{{ailment="{it}"}}' for it in (name, "stopping"))
    return minutes + 1, [{own: 1}], [{own: 0, other: 1}, {own: f"0 0 1x{minutes}"}]


def tolerated(total: int, *views: int) -> Series:
    series: Series = {"raftkv_voters": total}
    for number, failures in enumerate(views):
        series[f"raftkv_tolerated_failures@{number}"] = f"{failures}+0x60"
    return series


def histogram(selector: str, fast_percent: float) -> Series:
    counts = {"0.032": fast_percent, "0.256": fast_percent, "0.512": 100, "+Inf": 100}
    return {selector % bound: f"0+{count}x60" for bound, count in counts.items()}


def lag(applied: str) -> Series:
    committed = "etcd_server_proposals_committed_total@b"
    return {committed: "9000000+600000x60", "etcd_server_proposals_applied_total": applied}


def pair(first: str, second: str, *values: str | float) -> Series:
    return dict(zip((first, second), values))


def election(selector: str, minute: int, before: int, after: str) -> Series:
    """Returns a metric of the leader, which moves to the second member at that minute."""
    return {selector: f"{before}x{minute - 1} stale", f"{selector}@b": f"_x{minute} {after}"}


def follow(state: str, obstacles: str | int = 0, lag: str | int = 0) -> Series:
    """Returns the metrics of following at a member in that state."""
    series: Series = {FOLLOW % it: int(it == state) for it in FOLLOW_STATES}
    return {**series, "raftkv_follow_obstacles": obstacles, "raftkv_follow_lag_seconds": lag}


def follow_state(state: str, minutes: int) -> tuple[int, list[Series], list[Series]]:
    """Returns the cases of an alert on a lasting state. A brief or another one stays quiet."""
    others = [follow(it) for it in FOLLOW_STATES if it != state]
    return minutes + 1, [follow(state)], [*others, {FOLLOW % state: f"0 0 1x{minutes}"}]


SIZE = ("etcd_mvcc_db_total_size_in_bytes", "etcd_server_quota_backend_bytes")
LASTING = "raftkv_store_quota_usage_ratio"
PREFIX = 'raftkv_prefix_quota_usage_ratio{prefix="a/"}'
EXHAUSTED = (PUTS % "OK", PUTS % "ResourceExhausted")
REFUSALS = "raftkv_prefix_quota_refusals_total"
CONTENDED = 'raftkv_budget_contended_total{budget="writes"}'
DROPPED = "raftkv_audit_dropped_total"
FILES = ("process_open_fds", "process_max_fds")
REPAIRS = ("raftkv_repairs_total", "process_start_time_seconds")
SCRUB = ("raftkv_scrub_success_timestamp_seconds", "process_start_time_seconds")
SLOW = (PUTS % "OK", 'raftkv_slow_requests_total{cause="disk"}')
OFF = (BACKUP % "off", BACKUP % "off" + "@b")
STARTING = BACKUP % "starting"
GAPS = "raftkv_backup_gaps"
GAP_END = "raftkv_backup_gap_end_timestamp_seconds"
OLDEST = "raftkv_backup_oldest_timestamp_seconds"
VERIFIED = "raftkv_backup_verified_timestamp_seconds"
CLEANUP = "raftkv_backup_cleanup_failing"
PEER = 'etcd_network_active_peers{Remote="b"}'
ALARM = 'etcd_debugging_server_alarms{server_id="a",alarm_type="NOSPACE"}'
EXPIRY = 'raftkv_certificate_expiry_timestamp_seconds{flag="cert-file"}'
LIFETIME = 'raftkv_certificate_lifetime_seconds{flag="cert-file"}'
CLIENT_EXPIRY = "raftkv_client_certificate_expiry_timestamp_seconds"
ELECTIONS = "etcd_server_leader_changes_seen_total"
INSTALLS = "raftkv_checkpoints_installed_total"

# For each alert: the minute of the check, the cases that fire, and the cases that stay quiet.
CASES: dict[str, tuple[int, list[Series], list[Series]]] = {
    "ClusterDown": (2, [{"up": 0, "up@b": 0}, {}], [{"up": 0, "up@b": 1}]),
    "MemberDown": (4, [{"up": 0}], [{"up": 1}, {"up": "1 1 0 0 0"}]),
    "PeerDisconnected": (4, [{PEER: 0}], [{PEER: "0 0 1 0 0"}]),
    "NoLeader": (2, [{"etcd_server_has_leader": 0}], [{"etcd_server_has_leader": "1 1 0"}]),
    "DiskStalled": ailment("disk_stalled", 1),
    "CannotCommit": ailment("cannot_commit", 1),
    "MemberBehind": ailment("behind", 5),
    "ToleranceReduced": (
        11,
        [tolerated(1, -1), tolerated(3, 0, 0, -1), tolerated(4, 0), tolerated(5, 1)],
        [tolerated(1, 0), tolerated(2, 0), tolerated(3, 1, -1), tolerated(4, 1), tolerated(5, 2)],
    ),
    "NoQuorumMargin": (
        16,
        [tolerated(3, 0, 0, 0), tolerated(3, 0, 0, -1), tolerated(4, 0), tolerated(5, 0)],
        [tolerated(1, 0), tolerated(2, 0), tolerated(3, 1, -1), tolerated(5, 1)],
    ),
    "FrequentElections": (15, [{ELECTIONS: "1+1x15"}], [{ELECTIONS: "1x8 2 3 4 5 6 6 6"}]),
    "MemberLagging": (15, [lag("9000000"), lag("7000000+600000x60")], [lag("8700000+600000x60")]),
    "RepeatedCatchUp": (60, [{INSTALLS: "0x9 1x9 2x9 3x30"}], [{INSTALLS: "0x9 1x9 2x40"}]),
    "RequestsFailing": (
        15,
        [
            pair(PUTS % "OK", PUTS % "Unavailable", "0+98x15", "0+2x15"),
            {**pair(*EXHAUSTED, "0+50x15", "0+50x15"), REFUSALS: "0+48x15"},
            {**pair(*EXHAUSTED, "0+98x15", "0+2x15"), REFUSALS: 0, REFUSALS + "@b": "0+2x15"},
            {**pair(*EXHAUSTED, "0+98x15", 0), PUTS % "Unavailable": "0+2x15", REFUSALS: "0+9x15"},
        ],
        [
            {**pair(*EXHAUSTED, "0+50x15", "0+50x15"), REFUSALS: "0+50x15"},
            pair(PUTS % "OK", PUTS % "Unavailable", "0+999x15", "0+1x15"),
            pair(PUTS % "OK", PUTS % "OutOfRange", "0+50x15", "0+50x15"),
            pair(PUTS % "OK", LOCKS % "DeadlineExceeded", "0+50x15", "0+50x15"),
        ],
    ),
    "RequestsSlow": (15, [pair(*SLOW, "0+100x15", "0+2x15")], [pair(*SLOW, "0+1000x15", "0+2x15")]),
    "DiskSlow": (15, [histogram(SYNCS, 98)], [histogram(SYNCS, 99.5)]),
    "PeerLinkSlow": (15, [histogram(PINGS, 80)], [histogram(PINGS, 95)]),
    "QuotaNearlyFull": (
        11,
        [{LASTING: "0.81x11"}],
        [{LASTING: "0.79x11", **pair(*SIZE, 90, 100)}, {LASTING: "1x8 0.5 1 1"}],
    ),
    "PrefixQuotaNearlyFull": (
        11,
        [{PREFIX: "0.91x11"}, pair(PREFIX, PREFIX + "@b", 1, 1)],
        [pair(PREFIX, PREFIX + "@b", "0.89x11", "0.89x11"), {PREFIX: "1x8 0.5 1 1"}],
    ),
    "DiskLow": (6, [{"raftkv_disk_low": 1}], [{"raftkv_disk_low": 0}]),
    "Alarm": (3, [{ALARM: 1}], [{ALARM: "1 1 stale"}]),
    "BudgetNearlyFull": (
        12,
        [{CONTENDED: "0+1x12"}],
        [{CONTENDED: 7}, {CONTENDED: "0+5x5 25x6"}, {CONTENDED: "0+5x4 20x3 25+5x3"}],
    ),
    "OpenFilesNearLimit": (11, [pair(*FILES, 900, 1024)], [pair(*FILES, 700, 1024)]),
    "CertificateExpiring": (
        11,
        [
            pair(EXPIRY, LIFETIME, 13 * DAY, 365 * DAY),
            pair(EXPIRY, LIFETIME, DAY // 6, DAY),
            pair(EXPIRY, LIFETIME, 1, DAY),
        ],
        [pair(EXPIRY, LIFETIME, 15 * DAY, 365 * DAY), pair(EXPIRY, LIFETIME, DAY // 3, DAY)],
    ),
    "ClientCertificateExpiring": (11, [{CLIENT_EXPIRY: 13 * DAY}], [{CLIENT_EXPIRY: 15 * DAY}]),
    "AuditRecordsDropped": (30, [{DROPPED: "0x24 1x5"}], [{DROPPED: 0}, {DROPPED: "0x4 1x25"}]),
    "CorruptionFound": (
        90,
        [pair(*REPAIRS, "0x79 1x10", 0), pair(*REPAIRS, "_x80 1x10", 80 * 60)],
        [pair(*REPAIRS, "0 1x90", 0), pair(*REPAIRS, "_x80 0x10", 80 * 60)],
    ),
    "ValuesLost": (
        10,
        [{"raftkv_values_lost": 1}],
        [{"raftkv_values_lost": 0}, {"raftkv_values_lost": "0x6 1x3"}],
    ),
    "MembersDisagree": (
        20,
        [{IMPAIRMENT % "clock_differs": 1}, {IMPAIRMENT % "retention_differs": 1}],
        [{IMPAIRMENT % "disk_slow": 1}, {IMPAIRMENT % "clock_differs": "0x10 1x9"}],
    ),
    "CheckpointsFailing": (
        30,
        [{"raftkv_checkpoint_failures_total": "0x24 1x5"}],
        [{"raftkv_checkpoint_failures_total": "0x4 1x25"}],
    ),
    "ScrubStale": (
        51 * 60,
        [pair(*SCRUB, 1, 0), pair(*SCRUB, 0, 1)],
        [pair(*SCRUB, DAY, 0), pair(*SCRUB, 0, DAY)],
    ),
    "BackupFailing": (
        6,
        [{BACKUP % "failing": 1}, election(BACKUP % "failing", 3, 1, "1x3")],
        [pair(BACKUP % "failing", BACKUP % "running", 0, 1)],
    ),
    "BackupBehind": (
        20,
        [{"raftkv_backup_age_seconds": "0+60x20"}],
        [{"raftkv_backup_age_seconds": 600}],
    ),
    "BackupPartlyOff": (31, [pair(*OFF, 1, 0)], [pair(*OFF, 1, 1), pair(*OFF, 0, 0)]),
    "BackupStuckStarting": (
        31,
        [{STARTING: 1}, election(STARTING, 15, 1, "1x16")],
        [election(STARTING, 25, 0, "1x6")],
    ),
    "BackupGap": (
        180,
        [
            {GAP_END: "0x169 10200x10"},
            election(GAP_END, 178, 10200, "0x2"),
            {GAPS: "1x169 2x10", GAP_END: 60, OLDEST: 1},
            {GAPS: 1, GAP_END: "60x169 3000x10", OLDEST: 1},
        ],
        [
            {GAPS: 0, GAP_END: 0, OLDEST: 1},
            {GAPS: "0x99 1x80", GAP_END: "0x99 6000x80", OLDEST: 1},
            {GAPS: "2x169 1x10", OLDEST: 1},
            {**election(GAPS, 170, 1, "0x3 1x6"), OLDEST: 1},
            {**election(GAP_END, 170, 60, "0x3 60x6"), OLDEST: 1},
            {**election(GAPS, 115, 1, "0x9 1x55"), OLDEST: 1},
            pair(GAPS, OLDEST, "_x115 0x9 1x55", "_x115 0x9 1x55"),
        ],
    ),
    "BackupUnverified": (
        240,
        [
            {VERIFIED: 60, OFF[0]: 0},
            {VERIFIED: 0, OFF[0]: 0},
            {**election(VERIFIED, 230, 60, "0x10"), OFF[0]: 0},
        ],
        [
            {VERIFIED: "1x59 3600x59 7200x59 10800x60", OFF[0]: 0},
            {**election(VERIFIED, 150, 7200, "0x90"), OFF[0]: 0},
            {VERIFIED: "_x210 0x30", OFF[0]: "1x209 0x30"},
            {VERIFIED: "60x200 stale", OFF[0]: "0x200 1x39"},
        ],
    ),
    "BackupCleanupFailing": (
        125,
        [{CLEANUP: 1}, election(CLEANUP, 60, 1, "0x4 1x60")],
        [{CLEANUP: "0x64 1x60"}, election(CLEANUP, 100, 1, "0x25")],
    ),
    "FollowDiverged": (
        2,
        [follow("broken", 1), follow("promoted", 1)],
        [follow("primary"), follow("promoted"), follow("following", 1)],
    ),
    "FollowBlocked": (
        6,
        [follow("copying", 1), follow("following", 2)],
        [follow("primary"), follow("following", "0 0 1x4"), follow("broken", 1)],
    ),
    "FollowLagging": (
        6,
        [follow("following", lag=61)],
        [
            follow("primary"),
            follow("following", lag=59),
            follow("following", lag="0 0 90x4"),
            follow("copying", lag=600),
        ],
    ),
    "FollowStuckCopying": follow_state("copying", 60),
    "FollowDetached": (
        61,
        [{"raftkv_follow_detached": 1}],
        [{"raftkv_follow_detached": 0}, {"raftkv_follow_detached": "0 0 1x60"}],
    ),
    "PromotionStuck": follow_state("promoting", 1),
    "Fenced": follow_state("fenced", 15),
}


def promtool_test(alert: str, minute: int, series: Series, fires: bool) -> dict[str, Any]:
    inputs = []
    for selector, values in series.items():
        selector, _, member = selector.partition("@")
        name, _, labels = selector.removesuffix("}").partition("{")
        inputs.append({
            "series": f'{name}{{job="raft-kv",instance="{member or "a"}",{labels}}}',
            "values": f"{values}x{minute}" if re.fullmatch(r"\d+", str(values)) else values,
        })  # fmt: skip
    check = {
        "expr": f'count(ALERTS{{alertname="{alert}",alertstate="firing"}})',
        "eval_time": f"{minute}m",
        "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
    }
    return {
        "name": f"{alert} {series}",
        "interval": "1m",
        "input_series": inputs,
        "promql_expr_test": [check],
    }


def check(rules: Path, alerts: list[str], folder: Path) -> None:
    cases = {f"RaftKv{name}": case for name, case in CASES.items()}
    assert set(cases) == set(alerts), f"alerts and cases differ in {set(cases) ^ set(alerts)}"
    total, rule_file, case_file = 0, folder / "rule.yaml", folder / "cases.json"
    for alert, (minute, firing, quiet) in cases.items():
        assert firing and quiet, f"{alert} needs a firing and a quiet case"
        tests = [promtool_test(alert, minute, series, True) for series in firing]
        tests += [promtool_test(alert, minute, series, False) for series in quiet]
        # One rule at a time, because promtool evaluates every rule in each minute of each case.
        (rule,) = re.findall(rf" +- alert: {alert}\n(?:.+\n)+", rules.read_text())
        rule_file.write_text(f"groups:\n  - name: test\n    rules:\n{rule}")
        case_file.write_text(json.dumps({"rule_files": [str(rule_file)], "tests": tests}))
        run("promtool", "test", "rules", case_file)
        total += len(tests)
    print(f"{len(alerts)} alerts pass {total} cases")
