"""Runs a test suite that was written for etcd against Raft-KV, and accounts for every test.

Each test must pass, be skipped by the suite itself, or fail as exceptions.toml says. Each runs in a
process of its own, because etcd's suites skip all later tests once one has leaked a goroutine.
"""

import argparse
import os
import random
import re
import shutil
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import filterfalse
from pathlib import Path

import exceptions
from exceptions import Expected
from suite import Run, Suite

TARGET = Path(__file__).resolve().parents[2] / "target"
PROGRAMS = TARGET / "etcd-suites"
# For each package of k8s.io/apiserver, the number of tests that pass with calls to Raft-KV. A whole
# run must reach it, so that no test is skipped or bypasses the server unnoticed.
APISERVER_PASSES = {"etcd3": 59, "cacher": 41, "factory": 1}
# Tests that limit a delay or their own duration, and so run while no other test does.
ALONE = re.compile("TestWatchDelay|TestCtlV3AuthCertCNWithWithConcurrentOperation|TestCompact$")
OUTCOMES = {
    "passed": "pass",
    "unit": "pass without a call to Raft-KV",
    "skipped": "are skipped by the suite itself",
    **exceptions.KINDS,
    "WRONG": "do not have the expected result",
}


def parse_arguments() -> argparse.Namespace:
    """Returns the arguments. Exits if the run lacks something that it needs."""
    parser = argparse.ArgumentParser(prog="tests/etcd-suites/run", description=__doc__)
    parser.add_argument("suite", choices=["common", "e2e", "robustness", *APISERVER_PASSES])
    parser.add_argument("tests", nargs="*", help="top-level tests; all by default")
    parser.add_argument("--jobs", type=int, default=4, help="tests that run at once")
    parser.add_argument("--etcd", action="store_true", help="test etcd, with no exceptions")
    parser.add_argument("--keep", action="store_true", help="keep the logs after a success too")
    arguments = parser.parse_intermixed_args()
    if arguments.etcd and arguments.suite not in ("common", "e2e"):
        parser.error("--etcd works only with the suites common and e2e")
    if not arguments.etcd and not os.path.isfile(os.environ.get("RAFT_KV_BINARY", "")):
        parser.error("set RAFT_KV_BINARY to the path of a raft-kv binary")
    if os.geteuid() != 0:
        parser.error("creating namespaces needs root; run this as root")
    for tool in ("ip", "curl"):
        if not shutil.which(tool):
            parser.error(f"{tool} is not on PATH; install iproute2 and curl")
    if not (PROGRAMS / f"{arguments.suite}.test").exists():
        name = "apiserver" if arguments.suite in APISERVER_PASSES else arguments.suite
        parser.error(f"the suite is not built; run tests/etcd-suites/run build {name}")
    return arguments


def check(suite: Suite, test: str, listed: list[Expected]) -> str:
    """Runs a test, prints its result, and returns one of `OUTCOMES`.

    A listed subtest runs alone and must fail, and the rest of its test must pass.
    """
    outcomes = [check_exception(suite, expected) for expected in listed]
    names = [expected.name for expected in listed]
    if test not in names:
        run = suite.run(test, without=names)
        if run.status == "PASS":
            outcomes.append(report_pass(suite, test, run, bool(names)))
        elif run.status == "SKIP":
            outcomes.append(report("skipped", test, run, skip_reason(run)))
        else:
            outcomes.append(report("WRONG", test, run, f"failed; see {run.log}"))
    return max(outcomes, key=list(OUTCOMES).index)


def check_exception(suite: Suite, expected: Expected) -> str:
    """Runs a test or subtest that must fail, prints its result, and returns one of `OUTCOMES`."""
    for _ in range(expected.attempts):
        run = suite.run(expected.name, [], expected.timeout_seconds)
        if run.status != "PASS":
            break
    if run.status != "FAIL":
        problem = f"is listed, but its status is {run.status}; remove it from exceptions.toml"
    elif absent := [text for text in expected.fails_with if text not in run.output]:
        problem = f"failed without the listed texts {absent}; see {run.log}"
    else:
        return report(expected.kind, expected.name, run, "")
    return report("WRONG", expected.name, run, problem)


def report_pass(suite: Suite, test: str, run: Run, has_exceptions: bool) -> str:
    """Prints how much a test that passed has checked, and returns one of `OUTCOMES`."""
    remarks = re.findall(r"validated \d+ requests and \d+ events", run.output)
    if suite.name in APISERVER_PASSES:
        calls = sum(map(int, re.findall(r"Raft-KV received (\d+) calls", run.output)))
        if calls == 0:
            return report("unit", test, run, "")
        remarks.append(f"{calls} calls")
    if has_exceptions:
        remarks.append("without its exceptions")
    return report("passed", test, run, ", ".join(remarks))


def skip_reason(run: Run) -> str:
    """Returns the last message of a skipped test."""
    messages = re.findall(r"^ +\w+\.go:\d+: (?!\d{4}-)(.*)$", run.output, re.MULTILINE)
    return messages[-1] if messages else ""


def report(outcome: str, name: str, run: Run, remark: str) -> str:
    """Prints one line about a run, and returns `outcome`."""
    sys.stdout.write(f"{outcome:10} {run.seconds:4.0f} s  {name}  {remark}".rstrip() + "\n")
    return outcome


def main() -> int:
    """Runs the tests and prints the totals. Returns the exit status."""
    arguments = parse_arguments()
    if arguments.suite == "robustness":
        seed = os.environ.setdefault("RAFT_KV_SEED", str(random.randrange(1 << 30)))
        print(f"repeat with: RAFT_KV_SEED={seed} tests/etcd-suites/run robustness")
    server = PROGRAMS / "etcd" if arguments.etcd else Path(os.environ["RAFT_KV_BINARY"]).resolve()
    listed = [] if arguments.etcd else exceptions.load(arguments.suite)
    (TARGET / "ci").mkdir(exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=f"etcd-{arguments.suite}.", dir=TARGET / "ci"))
    suite = Suite(arguments.suite, PROGRAMS, server, folder)
    known = suite.tests()
    if unknown := {*arguments.tests, *(expected.test for expected in listed)} - set(known):
        shutil.rmtree(folder)
        raise SystemExit(f"the suite {arguments.suite} has no test {', '.join(sorted(unknown))}")

    def check_test(test: str) -> str:
        return check(suite, test, [expected for expected in listed if expected.test == test])

    tests = arguments.tests or known
    with ThreadPoolExecutor(arguments.jobs) as pool:
        totals = Counter(pool.map(check_test, filterfalse(ALONE.match, tests)))
    totals.update(map(check_test, filter(ALONE.match, tests)))
    print(f"\nOf {len(tests)} tests in {arguments.suite}:")
    for outcome, meaning in OUTCOMES.items():
        if totals[outcome]:
            print(f"{totals[outcome]:5} {meaning}")
    passes_min = 0 if arguments.tests else APISERVER_PASSES.get(arguments.suite, 1)
    if has_too_few := totals["passed"] < passes_min:
        print(f"at least {passes_min} tests must pass with calls to Raft-KV")
    has_failed = totals["WRONG"] or has_too_few
    if has_failed or arguments.keep:
        print(f"the logs are in {folder}")
    else:
        shutil.rmtree(folder)
    return 1 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
