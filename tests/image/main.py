"""Runs the container image as earlier releases of it were run, and as etcd's image is."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import defaults
from image import Image
from members import output_of, run, spawn, wait_until

BINARY, LICENCES, PEER, FOLDER = map(Path, sys.argv[1:])
VOLUME = "/var/lib/raft-kv"
OPEN = "--env=ALLOW_NONE_AUTHENTICATION=yes"


def has_its_user_and_licences(image: Image) -> None:
    assert image.config["User"] == "65532:65532", image.config
    assert list(image.config["Volumes"]) == [VOLUME], image.config
    documents = image.root / "usr/share/doc"
    assert (documents / "raft-kv/LICENSE").read_text() == Path("LICENSE").read_text()
    assert "\ntokio v" in (documents / "raft-kv/THIRD-PARTY-LICENSES").read_text()
    assert (documents / "libc6/copyright").exists()


def default_command_needs_protection(image: Image) -> None:
    volume = image.volume("protected", VOLUME)
    for options in ([], ["--env=ETCD_AUTO_TLS=true"], ["--env=ETCD_ROOT_PASSWORD="]):
        require_refusal(image.command("", [volume, *options]), "ALLOW_NONE_AUTHENTICATION=yes")
    assert not os.listdir(FOLDER / "protected"), "a refused start wrote data"
    login = ("--env=ETCD_ROOT_PASSWORD=secret", "--env=ETCDCTL_USER=root:secret")
    with image.member("", volume, *login):
        put = "--endpoints=127.0.0.2:2379 put greeting hello"
        require_refusal(image.command(put), "user name is empty")
        run(*image.command(put, login))


def defaults_are_those_of_the_manual(image: Image) -> None:
    login = ("--env=ETCD_ROOT_PASSWORD=secret", "--env=ETCDCTL_USER=root:secret")
    with image.member("", image.volume("table", VOLUME), *login):
        defaults.check("The image", str(BINARY), "127.0.0.2", [str(BINARY), "--user=root:secret"])
    bare = spawn(FOLDER / "bare.log", BINARY, "server", f"--data-dir={FOLDER / 'bare'}")
    wait_until("  a bare server is healthy", lambda: output_of(BINARY, "put", "key", "value"))
    defaults.check("`raft-kv server`", str(BINARY), "127.0.0.2", [str(BINARY)])
    bare.kill()
    bare.wait()


def default_command_serves_on_all_addresses(image: Image) -> None:
    assert not image.is_healthy(), "the health check passes without a member"
    with image.member("", image.volume("default", VOLUME), OPEN):
        run(*image.command("--endpoints=127.0.0.2:2379 put greeting hello"))
    require_data("default/data")


def arguments_keep_the_default_data_directory(image: Image) -> None:
    for program in ("server", "etcd", "/usr/local/bin/etcd"):
        with image.member(f"{program} --log-level warn", image.volume("default", VOLUME)):
            assert run(*image.command("get greeting --print-value-only")) == "hello\n"
            with socket.socket() as probe:
                assert probe.connect_ex(("127.0.0.2", 2379)), "arguments opened the client port"


def variables_replace_single_defaults(image: Image) -> None:
    advertise = "--env=ETCD_ADVERTISE_CLIENT_URLS=http://kv.test:2379"
    with image.member("", image.volume("advertised", VOLUME), OPEN, advertise, "--env=ETCD_NAME=a"):
        members = run(*image.command("--endpoints=127.0.0.2:2379 member list"))
        assert ", a, " in members and "http://kv.test:2379" in members, members
    require_data("advertised/data")

    listen = "--env=ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2379,http://127.0.0.1:4001"
    data = (image.volume("variables", "/var/lib/etcd"), "--env=ETCD_DATA_DIR=/var/lib/etcd")
    with image.member("", *data, listen, advertise):
        run(*image.command("--endpoints=127.0.0.1:4001 endpoint health"))
    require_data("variables")


def etcds_programs_run(image: Image) -> None:
    volume = image.volume("etcd", "/var/lib/etcd")
    with image.member("etcd --name a --data-dir /var/lib/etcd", volume):
        run(*image.exec_command(["etcdctl", "put", "key", "value"]))
        run(*image.command("etcdctl snapshot save /var/lib/etcd/a.db", [volume]))
        run(*image.command("etcdutl snapshot status /var/lib/etcd/a.db", [volume]))
    require_data("etcd")
    assert run(*image.command("etcd --version")).startswith("etcd Version: 3.")


def own_directories_stay_in_use(image: Image) -> None:
    """In each case, the image of 53932d2a kept the data in the same place."""
    volume = image.volume("own", VOLUME)
    (FOLDER / "own/member.yaml").write_text(f"data-dir: {VOLUME}/file\n")
    for arguments, options, place in (
        (f"server --data-dir={VOLUME}/flag", [], "flag"),
        (f"server --data-dir={VOLUME[1:]}/relative", [], "relative"),
        ("server", [f"--env=ETCD_DATA_DIR={VOLUME}/variable"], "variable"),
        ("server --name a", [f"--workingdir={VOLUME}"], "a.raft-kv"),
        ("", [f"--env=ETCD_CONFIG_FILE={VOLUME}/member.yaml"], "file"),
    ):
        with image.member(arguments, volume, *options):
            require_data(f"own/{place}")
    assert not (FOLDER / "own/data").exists(), "a member used the default directory"


def volume_at_etcds_place_holds_the_data(image: Image) -> None:
    with image.member("/usr/local/bin/etcd", image.volume("unnamed", "/var/lib/etcd")):
        require_data("unnamed/default.etcd")
    with image.member("", image.volume("unnamed", "/var/lib/etcd"), OPEN):
        assert os.listdir(FOLDER / "unnamed") == ["default.etcd"], "the member started empty"


def no_empty_member_starts_beside_data(image: Image) -> None:
    (FOLDER / "default/member.yaml").write_text("name: a\n")
    for arguments, options in (
        ("server", [image.volume("unnamed", "/var/lib/etcd")]),
        ("", [image.volume("default", VOLUME), f"--env=ETCD_CONFIG_FILE={VOLUME}/member.yaml"]),
        ("", [image.volume("variables", VOLUME)]),
        ("server", [image.volume("default", VOLUME), f"--workingdir={VOLUME}"]),
    ):
        require_refusal(image.command(arguments, options), "has a member's data")


def variant_runs_milvus_service(image: Image) -> None:
    assert not any(image.config.get(it) for it in ("User", "Volumes", "Healthcheck")), image.config
    settings = (
        "AUTO_COMPACTION_MODE=revision",
        "QUOTA_BACKEND_BYTES=4294967296",
        "SNAPSHOT_COUNT=50000",
    )
    urls = "-advertise-client-urls=http://etcd:2379 -listen-client-urls http://0.0.0.0:2379"
    (FOLDER / "milvus").mkdir()
    options = [f"--volume={FOLDER}/milvus:/etcd", *(f"--env=ETCD_{it}" for it in settings)]
    with image.member(f"etcd {urls} --data-dir /etcd", *options):
        require_data("milvus", owner=0)


def variant_takes_over_apisix_service(image: Image) -> None:
    """Bitnami's image runs as user 1001."""
    etcd = spawn(FOLDER / "etcd.log", PEER, "etcd", f"--data-dir={FOLDER}/bitnami/data")
    wait_until("  etcd has a key", lambda: output_of(BINARY, "put", "route", "kept") is not None)
    etcd.terminate()
    etcd.wait()
    run("chown", "-R", "1001:1001", FOLDER / "bitnami")
    options = [
        f"--volume={FOLDER}/bitnami:/bitnami/etcd",
        "--env=ETCD_ENABLE_V2=true",
        "--env=ALLOW_NONE_AUTHENTICATION=yes",
        "--env=ETCD_ADVERTISE_CLIENT_URLS=http://etcd:2379",
        "--env=ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379",
    ]
    require_refusal(image.command("", options), "ETCD_IMPORT_ETCD_DATA=true")
    require_refusal(image.command("", [*options, "--env=ETCD_CFG_NAME=a"]), "ETCD_CFG_NAME")
    more = ("ETCD_IMPORT_ETCD_DATA=true", "ETCD_ROOT_PASSWORD=secret", "ETCDCTL_USER=root:secret")
    for _ in range(2):
        with image.member("", *options, *(f"--env={it}" for it in more)):
            require_refusal(image.command("get route"), "user name is empty")
            assert run(*image.command("--user=root:secret get route")) == "route\nkept\n"
    require_data("bitnami/data", owner=1001)
    assert not run("find", FOLDER / "bitnami", "!", "-uid", "1001"), "files belong to another user"


def variant_runs_the_compose_example(image: Image) -> None:
    text = Path("packaging/container/compose.yaml").read_text()
    pairs = re.findall(r"^ +(ETCD\w+): (.*)$", text.replace("${ROOT_PASSWORD:?}", "secret"), re.M)
    variables = [f"--env={name}={value}" for name, value in pairs]
    with image.member("", image.volume("example", "/var/lib/etcd"), *variables):
        require_refusal(image.command("put key value"), "user name is empty")
        run(*image.exec_command(["raft-kv", "status"], variables))
    require_data("example")


def require_refusal(command: list[str], message: str) -> None:
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode != 0 and message in ended.stderr, ended


def require_data(path: str, owner: int = 65532) -> None:
    members = FOLDER / path / "member/MEMBERS"
    assert members.exists(), f"no member has its data in {path}"
    assert members.stat().st_uid == owner, f"{members} belongs to another user"


def main() -> None:
    image = Image(FOLDER, BINARY, LICENCES, "raft-kv")
    for check in (
        has_its_user_and_licences,
        default_command_needs_protection,
        defaults_are_those_of_the_manual,
        default_command_serves_on_all_addresses,
        arguments_keep_the_default_data_directory,
        variables_replace_single_defaults,
        etcds_programs_run,
        own_directories_stay_in_use,
        volume_at_etcds_place_holds_the_data,
        no_empty_member_starts_beside_data,
    ):
        print(check.__name__)
        check(image)
    image = Image(FOLDER, BINARY, LICENCES, "etcd")
    for check in (
        variant_runs_milvus_service,
        variant_takes_over_apisix_service,
        variant_runs_the_compose_example,
    ):
        print(check.__name__)
        check(image)


main()
