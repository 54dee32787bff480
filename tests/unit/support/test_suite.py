"""The order of the tests, their recorded times, their event loop, and what CI reruns."""

import json
import os
import re
import shutil
import subprocess
import sys
from random import Random

import pytest

from tests.support.paths import ROOT
from tests.support.suite.groups import MACHINE_LANES, assign, parse_shard, shard
from tests.support.suite.reruns import objection

FLAKY = """
import asyncio, pathlib, pytest, time, uvloop

def test_flaky():
    marker = pathlib.Path(__file__).with_name("ran")
    had_run = marker.exists()
    marker.touch()
    assert had_run, "the first failure"

@pytest.mark.asyncio
async def test_loop():
    assert isinstance(asyncio.get_running_loop(), uvloop.Loop)
    start_s = time.process_time()
    while time.process_time() < start_s + 1:
        pass
"""
HANGS = """
import asyncio, pytest

@pytest.mark.timeout(0.1, func_only=True)
@pytest.mark.asyncio
async def test_hangs():
    await asyncio.Event().wait()
"""
TIERS = """
import pytest

@pytest.mark.core
def test_core(): ...

@pytest.mark.long
def test_long(): ...

@pytest.mark.sampled
@pytest.mark.parametrize("case", "ab")
def test_sampled(case): ...
"""
PRIVILEGED = """
import pytest

@pytest.mark.needs("jq")
def test_program(): ...

@pytest.mark.needs("root")
def test_root(): ...

@pytest.mark.needs("containerd")
def test_implied(): ...

@pytest.mark.long
@pytest.mark.needs("root")
def test_long(): ...
"""
EXPENSIVE = """
import pytest
from hypothesis import given, strategies

@given(strategies.none())
def test_generated(nothing): ...

@pytest.mark.parametrize("case", range(7))
def test_table(case): ...
"""
NAMESPACES = """
import os, pathlib, pytest, socket
from tests.support.requirements import require

def record(name):
    links = (os.readlink(f"/proc/self/ns/{each}") for each in ("net", "mnt"))
    pathlib.Path(name).write_text(" ".join(links))

def test_away():
    record("away")
    with socket.create_server(("127.0.0.1", 0)) as server:
        socket.create_connection(server.getsockname()).close()
    with pytest.raises(pytest.fail.Exception, match="declare it"):
        require("docker")

@pytest.mark.needs("package-index")
def test_on_host():
    record("host")
"""


def run_suite(directory, source, *flags):
    shutil.copy(ROOT / "tests" / "conftest.py", directory)
    (directory / "pytest.ini").write_text("[pytest]\nmarkers =\n long\n core\n sampled\n needs\n")
    (directory / "test_it.py").write_text(source)
    command = [sys.executable, "-m", "pytest", "-q", "--rerun-alone", *flags]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


def failure(nodeid="test_a.py::test", text="timeout", when="call", markers=(), **more):
    keywords = dict.fromkeys(markers, 1)
    return pytest.TestReport(nodeid, (nodeid, 0, ""), keywords, "failed", text, when, **more)


def random_durations(seed):
    rng = Random(seed)
    names = ["integration/machines/{} long", "unit/{} quick", "integration/{} long, cluster docker"]
    return {rng.choice(names).format(number): rng.uniform(0, 300) for number in range(60)}


@pytest.mark.parametrize("seed", range(5))
def test_groups_are_contiguous_longest_first_and_few_have_several_machines(seed):
    duration_s = random_durations(seed)
    groups = assign(duration_s)
    assert groups.keys() == duration_s.keys()
    totals = [
        sum(duration_s[part] for part in groups if groups[part] == group)
        for group in groups.values()
    ]
    assert totals == sorted(totals, reverse=True)
    assert len({groups[part] for part in groups if "machines/" in part}) == MACHINE_LANES
    assert {groups[part] for part in groups if "docker" in part} == {"cluster docker"}


@pytest.mark.sampled
@pytest.mark.parametrize("count", [1, 2, 3, 100])
def test_every_test_and_every_shared_cluster_is_in_exactly_one_shard(count):
    duration_s = random_durations(count) | {"unit/unrecorded quick": 0}
    shards = [shard(duration_s, number + 1, count) for number in range(count)]
    assert sorted(part for each in shards for part in each) == sorted(duration_s)
    assert sum("cluster docker" in " ".join(each) for each in shards) == 1


def test_shards_are_balanced_by_duration():
    duration_s = {"a": 1, "b": 2, "c": 3, "d": 6}
    assert [shard(duration_s, number, 2) for number in (1, 2)] == [["d"], ["c", "b", "a"]]


@pytest.mark.parametrize("text", ["0/3", "4/3", "2", "a/b"])
def test_a_shard_that_does_not_exist_is_refused(text):
    with pytest.raises(ValueError, match=r"/3|unpack|literal"):
        parse_shard(text)


@pytest.mark.parametrize(
    ("failures", "reason"),
    [
        ([failure(text="Traceback (most recent call last):")], "a crash or a traceback"),
        ([failure(sections=[("log", "Fatal Python error: Aborted")])], "a crash or a traceback"),
        ([failure(text="worker 'gw0' crashed while running 'x'")], "a crash or a traceback"),
        ([failure(), failure(text="proxy crashed (pid 1):", when="teardown")], "a crash"),
        ([failure(markers=["invariant"])], "stored data or an invariant"),
        ([failure(f"test_{number}") for number in range(4)], "more than 3 tests failed"),
    ],
)
def test_serious_failures_are_not_rerun(failures, reason):
    assert reason in objection(failures)


def test_three_ordinary_failures_are_rerun():
    in_setup = failure("c", when="setup", markers=["invariant"])
    assert objection([failure("a"), failure("a", when="teardown"), failure("b"), in_setup]) is None


@pytest.mark.long
def test_a_flaky_test_is_reported_and_times_are_recorded(tmp_path):
    flags = ("--numprocesses=1", "--dist=loadgroup", "--durations-file=times.json")
    result = run_suite(tmp_path, FLAKY, *flags)
    assert result.returncode == 0, result.stdout
    assert "the first failure" in result.stdout.partition("FLAKY: test_it.py::test_flaky")[2]
    times = json.loads((tmp_path / "times.json").read_text())["test_it.py quick"]
    assert min(times["wall_s"], times["cpu_s"]) >= 0.9


@pytest.mark.long
def test_a_test_that_hangs_on_uvloop_times_out_and_fails_its_rerun(tmp_path):
    result = run_suite(tmp_path, HANGS)
    assert result.returncode == 1, result.stdout
    assert result.stdout.count("\n1 failed") == 2
    assert "CancelledError: Timeout" in result.stdout
    assert "FLAKY" not in result.stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("flags", "tests"),
    [
        (("-m", "not long and not hosts"), ["sampled[a]"]),
        (("-m", "long", "--with-core", "--shard=1/2"), ["core", "sampled[b]", "long"]),
        (("-m", "long", "--with-core", "--shard=2/2"), ["core", "sampled[b]"]),
    ],
)
def test_each_test_is_in_one_tier_and_the_core_runs_beside_any_shard(tmp_path, flags, tests):
    output = run_suite(tmp_path, TIERS, "--collect-only", *flags).stdout
    assert re.findall(r"::test_(\S+)", output) == tests


@pytest.mark.long
@pytest.mark.parametrize(
    ("tier", "tests"), [("not long and not hosts", ["program"]), ("core", ["root", "implied"])]
)
def test_a_quick_test_that_needs_root_is_in_the_core(tmp_path, tier, tests):
    output = run_suite(tmp_path, PRIVILEGED, "--collect-only", "-m", tier).stdout
    assert re.findall(r"::test_(\S+)", output) == tests


@pytest.mark.long
def test_generated_tests_and_later_cases_are_in_the_core(tmp_path):
    output = run_suite(tmp_path, EXPENSIVE, "--collect-only", "-m", "core").stdout
    assert re.findall(r"::test_(\S+)", output) == ["generated", "table[5]", "table[6]"]


@pytest.mark.long
@pytest.mark.needs("namespaces")
def test_only_the_worker_that_needs_the_host_shares_its_namespaces(tmp_path):
    result = run_suite(tmp_path, NAMESPACES, "--numprocesses=2", "--dist=loadgroup")
    assert "2 passed" in result.stdout
    ours = {os.readlink(f"/proc/self/ns/{each}") for each in ("net", "mnt")}
    shared = [ours & {*(tmp_path / name).read_text().split()} for name in ("host", "away")]
    assert shared == [ours, set()]
