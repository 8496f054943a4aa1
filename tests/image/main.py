"""Runs the container image as earlier releases of it were run, and as etcd's image is."""

import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import defaults
from definitions import SCRIPT
from image import Image, innermost
from members import output_of, run, spawn, wait_until
from table import Table

LAST_RELEASE = sys.argv[1]
BINARY, LAST_BINARY, LICENCES, OLD_ETCD, FOLDER = map(Path, sys.argv[2:])
VOLUME = "/var/lib/raft-kv"
OPEN = "--env=ALLOW_NONE_AUTHENTICATION=yes"


def has_its_user_and_licences(image: Image) -> None:
    assert image.config["User"] == "65532:65532", image.config
    assert list(image.config["Volumes"]) == [VOLUME], image.config
    for path in (VOLUME, "/var/lib/etcd"):
        assert Path(f"{image.root}{path}").stat().st_uid == 65532, f"the user cannot write {path}"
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
    # The health check logs in with the member's password, and no other command does.
    with image.member("", volume, login[0]):
        require_refusal(image.command(put, login[:1]), "user name is empty")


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
    for option in (f"--env=ETCD_CONFIG_FILE={VOLUME}/member.yaml", f"--workingdir={VOLUME}"):
        with image.member("server", image.volume("default", VOLUME), option):
            assert run(*image.command("get greeting --print-value-only")) == "hello\n"
    for arguments, options in (
        ("server --name b", [image.volume("unnamed", "/var/lib/etcd")]),
        ("", [image.volume("variables", VOLUME), OPEN]),
    ):
        require_refusal(image.command(arguments, options), "has a member's data")


def inaccessible_volume_is_not_passed_over(image: Image) -> None:
    """Docker creates a missing folder of the host for root."""
    for name, mode in (("unwritable", 0o755), ("unreadable", 0o700)):
        (FOLDER / name).mkdir(mode)
        volumes = [f"--volume={FOLDER / name}:/var/lib/etcd", image.volume("anonymous", VOLUME)]
        require_refusal(image.command("", [*volumes, OPEN]), "chown -R")
        assert not os.listdir(FOLDER / "anonymous"), "the member used another volume"


def variant_restores_where_its_member_looks(image: Image) -> None:
    snapshot = f"--volume={FOLDER}/etcd/a.db:/a.db"
    for place, flag in (("/data", "--data-dir=data/etcd"), ("/bitnami/etcd", "")):
        volume = f"--volume={tempfile.mkdtemp(dir=FOLDER)}:{place}"
        run(*image.command(f"etcdutl snapshot restore /a.db {flag}", [volume, snapshot]))
        with image.member(f"etcd {flag}", volume, OPEN):
            assert run(*image.command("get key --print-value-only")) == "value\n"
        assert not list(image.root.rglob("MEMBERS")), "the restore wrote to the container's layer"


def variant_has_the_settings_of_etcds_image(image: Image) -> None:
    assert not any(image.config.get(it) for it in ("User", "Volumes", "Healthcheck")), image.config
    assert image.config["WorkingDir"] == "/var/lib/etcd", image.config
    assert not run("find", image.root, "!", "-uid", "0"), "files belong to another user"


def variant_runs_the_definitions(image: Image) -> None:
    source = FOLDER / "last-release"
    source.mkdir()
    run("git", "archive", f"--output={source}.tar", LAST_RELEASE, "packaging/container", "LICENSE")
    run("tar", "--extract", f"--file={source}.tar", f"--directory={source}")
    released = Image(FOLDER, LAST_BINARY, LICENCES, "etcd", source)
    Table(FOLDER, OLD_ETCD, image.as_root(), released.as_root()).run()


def variant_keeps_bitnamis_owner_and_protection(image: Image) -> None:
    """Bitnami's image runs as user 1001, and would apply a password that is added later."""
    run("install", "-d", "--owner=1001", FOLDER / "bitnami/data")
    volume = f"--volume={FOLDER}/bitnami:/bitnami/etcd"
    require_refusal(image.command("", [volume, OPEN, "--env=ETCD_CFG_NAME=a"]), "ETCD_CFG_NAME")
    require_refusal(image.command("etcd --pre-vote", [volume]), "ALLOW_NONE_AUTHENTICATION=yes")
    script = image.exec_command([SCRIPT])
    assert output_of(*script) is None, "Bitnami's check passes without a member"
    with image.member("/opt/bitnami/scripts/etcd/run.sh", volume, OPEN):
        require_data("bitnami/data", owner=1001)
        run(*script)
    closed = ("--env=ALLOW_NONE_AUTHENTICATION=no", "--env=ETCD_ROOT_PASSWORD=secret")
    log = FOLDER / "closed.log"
    member = spawn(log, *image.command("", [volume, *closed]))
    wait_until("  a later password closes the member", lambda: "serves no" in log.read_text())
    require_refusal(image.command("put key value"), "--root-password")
    os.kill(innermost(member), signal.SIGTERM)
    member.wait(90)


def variant_runs_the_compose_example(image: Image) -> None:
    text = Path("packaging/container/compose.yaml").read_text()
    pairs = re.findall(r"^ +(ETCD\w+): (.*)$", text.replace("${ROOT_PASSWORD:?}", "secret"), re.M)
    variables = [f"--env={name}={value}" for name, value in pairs]
    with image.member("", image.volume("example", "/var/lib/etcd"), *variables):
        require_refusal(image.command("put key value"), "user name is empty")
        run(*image.exec_command(["raft-kv", "status"], variables))
    require_data("example", owner=0)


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
        inaccessible_volume_is_not_passed_over,
    ):
        print(check.__name__)
        check(image)
    image = Image(FOLDER, BINARY, LICENCES, "etcd")
    for check in (
        variant_has_the_settings_of_etcds_image,
        variant_runs_the_definitions,
        variant_restores_where_its_member_looks,
        variant_keeps_bitnamis_owner_and_protection,
        variant_runs_the_compose_example,
    ):
        print(check.__name__)
        check(image)


main()
