"""Operator tests: the start of a test from a snapshot, and the exploration of the example.

pytest also runs this file, for its fixture and its tests.
"""

import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from xml.etree import ElementTree

import pytest
from bench_apiserver import process_tree

from pybernetes.pytest import Clusters, Pyb, Snapshot
from pybernetes.testbed import reaper
from tests.support.local_cluster import PYBERNETES
from tests.support.paths import ROOT

OBJECTS = 1000
TESTS = 10
SAMPLE_S = 0.05
EXAMPLE = ROOT / "examples" / "operator"
OPERATOR = (sys.executable, str(EXAMPLE / "controller.py"))


@pytest.fixture(scope="session")
def installed(pyb_factory: Clusters) -> Snapshot:
    with pyb_factory(runtime="fake") as cluster, cluster.namespace() as pyb:
        for number in range(OBJECTS):
            kind, field = ("ConfigMap", "data") if number % 2 else ("Secret", "stringData")
            metadata = {"name": f"object-{number}"}
            pyb.apply(
                {"apiVersion": "v1", "kind": kind, "metadata": metadata, field: {"a": "b" * 500}}
            )
        return pyb.snapshot()


@pytest.mark.parametrize("number", range(TESTS))
@pytest.mark.pybernetes(snapshot="installed")
class TestFromSnapshot:
    """Each test fails unless it has a fresh copy. A deletion makes the next start slower."""

    def test_that_adds_and_changes_objects(self, pyb: Pyb, number: int) -> None:
        assert "new" not in pyb.get("configmap", "object-1")["data"]
        pyb.patch("configmap", "object-1", {"data": {"new": "yes"}})
        pyb.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "new"}})

    def test_that_deletes_one_of_them(self, pyb: Pyb, number: int) -> None:
        pyb.delete("secret", "object-0")


class Setups:
    """A pytest plugin that notes how long the setup of each test takes."""

    def __init__(self) -> None:
        self.costs: dict[str, list[tuple[float, float]]] = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_setup(self, item: pytest.Function) -> Iterator[None]:
        started_s = time.monotonic()
        cpu_s = time.process_time()
        yield
        cost = time.monotonic() - started_s, time.process_time() - cpu_s
        self.costs.setdefault(item.originalname, []).append(cost)


def snapshots() -> None:
    setups = Setups()
    if code := pytest.main([__file__, "-qq", "--noconftest", "-p", "no:cacheprovider"], [setups]):
        sys.exit(code)
    print(f"Median start of a test from a snapshot of {OBJECTS} objects:")
    for name, costs in setups.costs.items():
        wall_s, cpu_s = map(statistics.median, zip(*costs[1:], strict=True))
        print(f"  after a {name.replace('_', ' ')}: {wall_s:.3f} s, CPU {cpu_s:.3f} s")


def operator_ticks(root: int) -> dict[int, int]:
    """Return the CPU time of each operator among the descendants of a process."""
    found = {}
    for pid in process_tree(root):
        is_operator = reaper.read(f"/proc/{pid}/cmdline").decode() == "\0".join((*OPERATOR, ""))
        if is_operator and (stat := reaper.read(f"/proc/{pid}/stat").rpartition(b")")[2].split()):
            found[pid] = int(stat[11]) + int(stat[12])
    return found


def children_cpu_s() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def exploration(junit: Path) -> None:
    """An operator's CPU time after its last sample counts as the explorer's."""
    command = [PYBERNETES, "explore", f"--junit={junit}", EXAMPLE / "scenario", "--", *OPERATOR]
    ticks: dict[int, int] = {}
    before_s = children_cpu_s()
    started_s = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.returncode is None:
            ticks |= operator_ticks(process.pid)
            with suppress(subprocess.TimeoutExpired):
                process.wait(SAMPLE_S)
    wall_s = time.monotonic() - started_s
    total_s = children_cpu_s() - before_s
    if process.returncode != 1:
        sys.exit(f"explore exited with {process.returncode}, but the example has bugs")
    operator_s = sum(ticks.values()) / os.sysconf("SC_CLK_TCK")
    report = ElementTree.parse(junit)
    plans = len(report.findall(".//testcase")) - 1
    print(f"The example is explored in {wall_s:.0f} s on {len(os.sched_getaffinity(0))} cores.")
    print(f"  {report.findtext('.//system-out', '').splitlines()[-1]}")
    print(f"  CPU: {total_s:.1f} s, of which {operator_s:.1f} s in {len(ticks)} operator processes")
    print(f"A plan costs {(total_s - operator_s) / plans:.2f} CPU seconds besides the operator,")
    print("  including its share of the start, the undisturbed runs and the repetitions.")


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        exploration(Path(directory, "report.xml"))
    snapshots()


if __name__ == "__main__":
    main()
