"""Moves Patroni from three members of etcd to Raft-KV while PostgreSQL accepts writes.

The steps are those of docs/live-move.md. Patroni uses the JSON gateway as a restricted user, and is
neither restarted nor given other endpoints. PostgreSQL must not fail over. Start this through
`run live`, which creates the namespaces.
"""

import itertools
import json
import sys
import threading
import time
from typing import Any

from main import (
    BINARY,
    CLUSTER,
    FOLDER,
    MEMBERS,
    RENEWED,
    as_root,
    log_of,
    outlast_lease,
    sql,
    start_database,
)
from members import Members, output_of, run, wait_until

ETCD = Members(sys.argv[3], FOLDER, subcommand="etcd")
# The member of etcd whose client URL each member of Raft-KV takes over.
ETCD_NAMES = {name: f"etcd-{name}" for name in MEMBERS}
# Raft-KV listens here until it takes over the client URLs, and etcd on the private URLs afterwards.
SPARE_URLS = {name: f"http://{CLUSTER.reserve_address()}" for name in MEMBERS}
PRIVATE_URLS = {name: f"http://{ETCD.reserve_address()}" for name in MEMBERS}
CLIENT_URLS = {name: CLUSTER.client_url(name) for name in MEMBERS}
PASSWORD_FILE = FOLDER / "password"


class Writer(threading.Thread):
    """Inserts consecutive numbers at p1, and stops at the first failure."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.stopping = threading.Event()
        self.acknowledged = 0
        self.longest_pause_seconds = 0.0

    def run(self) -> None:
        acknowledged_at = time.monotonic()
        for number in itertools.count(1):
            if self.stopping.wait(0.1) or not sql(1, f"insert into rows values ({number})"):
                return
            previous, acknowledged_at = acknowledged_at, time.monotonic()
            self.longest_pause_seconds = max(self.longest_pause_seconds, acknowledged_at - previous)
            self.acknowledged = number

    def stop_and_verify(self) -> None:
        assert self.is_alive(), f"p1 refused the row {self.acknowledged + 1}"
        self.stopping.set()
        self.join()
        query = "select string_agg(number::text, ' ' order by number) from rows"
        expected = " ".join(map(str, range(1, self.acknowledged + 1)))
        assert sql(1, query) == expected, "the rows of p1 are not the acknowledged ones"
        wait_until("p2 has all rows", lambda: sql(2, query) == expected)


def main() -> None:
    PASSWORD_FILE.write_text("secret\n")
    for name, etcd_name in ETCD_NAMES.items():
        ETCD.addresses[etcd_name] = (CLUSTER.endpoint(name), ETCD.reserve_address())
    for name in MEMBERS:
        start_etcd(name, CLIENT_URLS[name])
    start_database()
    wait_until("p2 has registered", lambda: as_root("get", "/service/db/members/p2"))
    before, writer = roles(), Writer()
    writer.start()

    follow()
    run(*command_at(SPARE_URLS["m1"]), "follow", "relay", "on")
    for name in MEMBERS:
        take_client_url(name)
    outlast_lease("p1 has kept its lock through the relays")
    change_setting("5MB")
    promote()
    outlast_lease("p1 has kept its lock without etcd")
    change_setting("6MB")

    writer.stop_and_verify()
    after = roles()
    assert after == before, f"the roles were {before}, and are {after}"
    assert "demot" not in log_of("p1").lower(), "p1 was demoted"
    print(
        f"no failover; both servers have all {writer.acknowledged} rows; "
        f"inserts paused for at most {writer.longest_pause_seconds:.2f} s"
    )


def follow() -> None:
    for name in MEMBERS:
        start_raft_kv(name, SPARE_URLS[name], CLIENT_URLS)
    spare = ",".join(SPARE_URLS.values())
    wait_until("Raft-KV follows etcd", lambda: is_following(spare))
    print(run(*command_at(spare), "follow", "verify"), end="")


def take_client_url(name: str) -> None:
    """Restarts a member of etcd on its private URL, and one of Raft-KV as a relay in its place."""
    CLUSTER.stop(name)
    ETCD.stop(ETCD_NAMES[name])
    start_etcd(name, PRIVATE_URLS[name])
    health = [*command_at(PRIVATE_URLS[name]), "endpoint", "health"]
    wait_until(f"{ETCD_NAMES[name]} serves its private URL", lambda: output_of(*health) is not None)
    start_as_relay(name, CLIENT_URLS[name], PRIVATE_URLS)
    # Patroni discovers endpoints, and must cope with each intermediate member list.
    wanted = log_of("p1").count(RENEWED) + 2
    wait_until("p1 has renewed its lock", lambda: log_of("p1").count(RENEWED) >= wanted)


def start_as_relay(name: str, url: str, sources: dict[str, str]) -> None:
    start_raft_kv(name, url, sources)
    wait_until(f"{name} relays at {url}", lambda: is_following(url))


def promote() -> None:
    wait_until("promotion is possible", lambda: as_root("follow", "promote", "--dry-run"))
    print(run(*command_at(CLIENT_URLS["m1"]), "follow", "promote", "--yes"), end="")
    ETCD.kill(*ETCD_NAMES.values())


def start_etcd(name: str, listen_url: str) -> None:
    """Never advertises the private URL, because Patroni connects to the URLs in the member list."""
    cluster = ETCD.initial_cluster(*ETCD_NAMES.values())
    ETCD.start(ETCD_NAMES[name], cluster, "--bcrypt-cost=4", listen_url=listen_url)


def start_raft_kv(name: str, url: str, sources: dict[str, str]) -> None:
    CLUSTER.start(
        name,
        CLUSTER.initial_cluster(*MEMBERS),
        "--initial-cluster-token=moved-to-raft-kv",
        f"--follow={','.join(sources.values())}",
        "--follow-user=root",
        f"--follow-password-file={PASSWORD_FILE}",
        listen_url=url,
        advertised_url=url,
    )


def command_at(urls: str) -> list[str]:
    return [BINARY, f"--endpoints={urls}", "--user=root:secret"]


def is_following(urls: str) -> bool:
    """Returns whether the copy is complete, and following has no obstacle."""
    status = output_of(*command_at(urls), "follow", "status", "--write-out=json")
    return status is not None and json.loads(status)["state"] == "following"


def change_setting(work_mem: str) -> None:
    """Tests the watches of both nodes, because Patroni reads its keys from a watched cache."""
    command, key = command_at(CLIENT_URLS["m1"]), "/service/db/config"
    settings = json.loads(run(*command, "get", key, "--print-value-only"))
    settings["postgresql"] = {"parameters": {"work_mem": work_mem}}
    run(*command, "put", key, json.dumps(settings))
    wait_until(
        f"both servers have work_mem={work_mem}",
        lambda: all(sql(number, "show work_mem") == work_mem for number in (1, 2)),
    )


def roles() -> dict[str, Any]:
    """Returns the facts that a failover, a restart of PostgreSQL or an expired lease changes."""
    leader, replica = stored("/service/db/leader"), stored("/service/db/members/p2")
    state = "select pg_is_in_recovery(), pg_postmaster_start_time()"
    facts = {
        # With its revisions, which show that the key was never deleted or rewritten.
        "leader key": leader,
        "lease of p2": replica["lease"],
        "timeline": sql(1, "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"),
        "p1": sql(1, state),
        "p2": sql(2, state),
    }
    assert all(facts.values()), f"a server does not respond, or p1 is not the primary: {facts}"
    return facts


def stored(key: str) -> Any:
    response = json.loads(run(*command_at(CLIENT_URLS["m1"]), "get", key, "--write-out=json"))
    assert response.get("kvs"), f"{key} is missing"
    return response["kvs"][0]


if __name__ == "__main__":
    main()
