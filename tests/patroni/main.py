"""Runs two Patroni nodes on three members, through the JSON gateway and as a restricted user.

Each member is killed while it leads, and PostgreSQL must not fail over. Then the primary is killed,
and it must.
"""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from members import Members, output_of, spawn, wait_until

BINARY, FOLDER = sys.argv[1], Path(sys.argv[2])
MEMBERS = ("m1", "m2", "m3")
CLUSTER = Members(BINARY, FOLDER)
ENDPOINTS = [CLUSTER.endpoint(name) for name in MEMBERS]
# Patroni's shortest lease, in seconds.
TTL = 20
# Patroni logs this in each cycle in which it has renewed its lease.
RENEWED = "the leader with the lock"


def raft_kv(*arguments: str) -> str | None:
    return output_of(BINARY, "--endpoints", ",".join(ENDPOINTS), *arguments)


def as_root(*arguments: str) -> str | None:
    return raft_kv("--user", "root:secret", *arguments)


def start_member(name: str) -> None:
    CLUSTER.start(name, CLUSTER.initial_cluster(*MEMBERS), "--bcrypt-cost=4")


def enable_users() -> None:
    for command in (
        "user add root:secret",
        "user grant-role root root",
        "user add patroni:secret",
        "role add patroni",
        "role grant-permission --prefix patroni readwrite /service/",
        "user grant-role patroni patroni",
        "auth enable",
    ):
        assert raft_kv(*command.split()) is not None, command


def make_leader(name: str) -> bool:
    output = as_root("endpoint", "status", "-w", "json") or "[]"
    statuses = {row["Endpoint"]: row["Status"] for row in json.loads(output)}
    if (status := statuses.get(CLUSTER.endpoint(name))) is None:
        return False
    member = status["header"]["member_id"]
    if status.get("leader") != member:
        as_root("move-leader", f"{member:x}")
    return status.get("leader") == member


def start_patroni(number: int) -> subprocess.Popen[bytes]:
    api, database = f"127.0.0.1:800{number}", f"127.0.0.1:543{number}"
    settings = {
        "scope": "db",
        "name": f"p{number}",
        "restapi": {"listen": api, "connect_address": api},
        "etcd3": {"hosts": ENDPOINTS, "username": "patroni", "password": "secret"},
        "bootstrap": {"dcs": {"ttl": TTL, "loop_wait": 2, "retry_timeout": 9}},
        "postgresql": {
            "listen": database,
            "connect_address": database,
            "data_dir": f"{FOLDER}/p{number}",
            "pgpass": f"{FOLDER}/p{number}.pgpass",
            "authentication": {"superuser": {"username": "dba"}, "replication": {"username": "dba"}},
            "parameters": {"unix_socket_directories": ""},
            "pg_hba": ["host all,replication all 127.0.0.1/32 trust"],
        },
        "watchdog": {"mode": "off"},
    }
    path = FOLDER / f"p{number}.yml"
    path.write_text(json.dumps(settings))
    return spawn(FOLDER / f"p{number}.log", "patroni", path)


def sql(number: int, statement: str) -> str | None:
    database = f"host=127.0.0.1 port=543{number} user=dba dbname=postgres"
    return output_of("psql", database, "-XAtc", statement)


def log_of(name: str) -> str:
    return (FOLDER / f"{name}.log").read_text()


def start_database() -> subprocess.Popen[bytes]:
    """Starts the primary p1 and the replica p2, with an empty table. Returns Patroni of p1."""
    wait_until("the members are healthy", lambda: raft_kv("endpoint", "health") is not None)
    enable_users()
    primary = start_patroni(1)
    wait_until("p1 is the primary", lambda: sql(1, "create table rows (number int)"))
    start_patroni(2)
    wait_until("p2 replicates", lambda: sql(2, "select count(*) from rows") == "0")
    return primary


def outlast_lease(what: str) -> None:
    """Waits until p1 has led for more cycles than a lease lasts without a renewal."""
    wanted = log_of("p1").count(RENEWED) + TTL // 2 + 1
    wait_until(what, lambda: log_of("p1").count(RENEWED) >= wanted)


def main() -> None:
    for name in MEMBERS:
        start_member(name)
    primary = start_database()

    # Patroni uses one member at a time, so that one is among the killed.
    for number, name in enumerate(MEMBERS, 1):
        wait_until(f"{name} leads", lambda: make_leader(name))
        CLUSTER.kill(name)
        outlast_lease(f"p1 has kept its lock without {name}")
        assert sql(1, f"insert into rows values ({number})"), "p1 is no longer writable"
        start_member(name)
    assert "demot" not in log_of("p1").lower(), "p1 was demoted"
    assert sql(2, "select pg_is_in_recovery()") == "t", "p2 was promoted"
    wait_until("p2 has all rows", lambda: sql(2, "select count(*) from rows") == "3")

    primary.kill()
    os.kill(int((FOLDER / "p1/postmaster.pid").read_text().split()[0]), signal.SIGKILL)
    wait_until("p2 has replaced the killed primary", lambda: sql(2, "insert into rows values (4)"))
    assert sql(2, "select sum(number) from rows") == "10"
    assert as_root("get", "/service/db/leader", "--print-value-only") == "p2"
    for name in ("p1", "p2"):
        assert "watchprefix failed: <" not in log_of(name), f"a member refused the watch of {name}"


if __name__ == "__main__":
    main()
