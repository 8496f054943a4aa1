"""Runs the container image as earlier releases of it were run, and as etcd's image is."""

import socket
import subprocess
import sys
from pathlib import Path

from image import Image
from members import run

BINARY, LICENCES, FOLDER = map(Path, sys.argv[1:])
VOLUME = "/var/lib/raft-kv"


def has_its_user_and_licences(image: Image) -> None:
    assert image.config["User"] == "65532:65532", image.config
    assert list(image.config["Volumes"]) == [VOLUME], image.config
    documents = image.root / "usr/share/doc"
    assert (documents / "raft-kv/LICENSE").read_text() == Path("LICENSE").read_text()
    assert "\ntokio v" in (documents / "raft-kv/THIRD-PARTY-LICENSES").read_text()
    assert (documents / "libc6/copyright").exists()


def default_command_serves_on_all_addresses(image: Image) -> None:
    assert not image.is_healthy(), "the health check passes without a member"
    with image.member("", image.volume("default", VOLUME)):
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
    with image.member("", image.volume("advertised", VOLUME), advertise, "--env=ETCD_NAME=a"):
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


def no_empty_member_starts_beside_data(image: Image) -> None:
    for arguments, options in (
        ("", [image.volume("unnamed", "/var/lib/etcd")]),
        ("", [image.volume("variables", VOLUME)]),
        ("server", [image.volume("default", VOLUME), f"--workingdir={VOLUME}"]),
    ):
        command = image.command(arguments, options)
        ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        assert ended.returncode != 0 and "has a member's data" in ended.stderr, ended


def require_data(path: str) -> None:
    members = FOLDER / path / "member/MEMBERS"
    assert members.exists(), f"no member has its data in {path}"
    assert members.stat().st_uid == 65532, f"{members} belongs to another user"


def main() -> None:
    image = Image(FOLDER, BINARY, LICENCES)
    for check in (
        has_its_user_and_licences,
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


main()
