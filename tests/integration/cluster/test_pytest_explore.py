"""`pyb.explore`, with an operator that has one bug at a time."""

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from pybernetes.component import pids
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Clusters, Pyb, Report
from pybernetes.testbed.core.report import Outcome
from tests.support.paths import ROOT

pytestmark = pytest.mark.pybernetes(runtime="fake")

FAST: dict[str, Any] = {"quiet_s": 0.2, "retry_delay_s": 0.1, "references": 2, "jobs": 2}


def command(bug: str) -> list[str]:
    return [sys.executable, str(ROOT / "tests/support/lamp_operator.py"), bug]


def switch(state: str) -> Json:
    metadata = {"name": "switch"}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"lamp": state}}


def switch_on(pyb: Pyb) -> Iterator[str]:
    pyb.apply(switch("on"))
    yield "switch on"


def outcomes(report: Report, pyb: Pyb) -> dict[str, Outcome]:
    return {each.plan.replace(pyb.namespace, "NS"): each.outcome for each in report.results}


def as_a_test(report: Report, pyb: Pyb, factory: Clusters, bug: str) -> None:
    """Run the lines of the only finding in a copy of the cluster, for the operator with a bug."""
    (finding,) = report.findings
    code = "\n".join(finding.code)
    for each in ("ignores-errors", "trusts-its-cache"):
        code = code.replace(each, bug)
    with factory.restore(pyb.snapshot()) as cluster:
        exec(code, {"pyb": cluster.in_namespace(pyb.namespace), "switch_on": switch_on})


def test_an_ignored_error_is_found_and_its_lines_fail_until_it_is_fixed(
    pyb: Pyb, pyb_factory: Clusters
) -> None:
    report = pyb.explore(switch_on, command("ignores-errors"), check=False, **FAST)
    assert outcomes(report, pyb) == {
        "kill after create secrets NS/lamp-* in step 1": Outcome.PASSED,
        "create secrets NS/lamp-* fails with 500 in step 1": Outcome.FAILED,
        "downtime during step 1": Outcome.PASSED,
        "the response to create secrets NS/lamp-* is lost in step 1": Outcome.PASSED,
        "late watch of configmaps in step 1": Outcome.PASSED,
    }
    timeline = report.findings[0].timeline
    assert (timeline[0], timeline[-1]) == (
        "step 1: switch on",
        f"  Secret {pyb.namespace}/lamp-*: there are 0, expected 1",
    )
    with pytest.raises(AssertionError):
        as_a_test(report, pyb, pyb_factory, "ignores-errors")


def test_a_restart_on_a_stale_view_deletes_what_should_stay(
    pyb: Pyb, pyb_factory: Clusters
) -> None:
    pyb.apply(switch("off"))
    bug = "trusts-its-cache"
    report = pyb.explore(switch_on, command(bug), faults=["stale-view"], check=False, **FAST)
    assert [each.title.replace(pyb.namespace, "NS") for each in report.findings] == [
        "restart on a view of configmaps that lacks step 1: Secret NS/lamp-* was deleted and"
        " created again; undisturbed runs keep it"
    ]
    with pytest.raises(AssertionError):
        as_a_test(report, pyb, pyb_factory, bug)


def test_an_operator_that_polls_passes_a_scenario_that_waits_for_it(pyb: Pyb) -> None:
    def scenario(pyb: Pyb) -> None:
        pyb.apply(switch("on"))
        pyb.settle()
        assert len(pyb.list("secrets", "lamp")) == 1

    report = pyb.explore(scenario, command("polls"), faults=["fail", "downtime"], **FAST)
    assert [each.outcome for each in report.results] == [Outcome.PASSED] * 2


def test_a_race_and_a_violated_invariant_fail_the_test(pyb: Pyb, tmp_path: Path) -> None:
    def stays_dark(objects: Sequence[Json]) -> bool:
        return not any(each["metadata"]["name"].startswith("lamp-") for each in objects)

    options = FAST | {"env": {"FIRST": str(tmp_path / "first")}, "invariants": [stays_dark]}
    with pytest.raises(AssertionError) as failure:
        pyb.explore(switch_on, command("race"), faults=["fail"], **options)
    lines = str(failure.value).replace(pyb.namespace, "NS").splitlines()
    assert lines[0].startswith("1. race: Secret NS/lamp-*: metadata.labels.lamp is ")
    assert "2. without any fault: invariant stays_dark is violated: it returned False" in lines
    assert lines[-1].endswith("Plans: 1 passed.")


def test_an_operator_that_never_settles_is_named(pyb: Pyb) -> None:
    with pytest.raises(AssertionError, match=r"step 1, without any fault: writes never stop: Conf"):
        pyb.explore(switch_on, command("never-settles"), **FAST)


def test_an_operator_that_crashes_leaves_nothing_running(pyb: Pyb, tmp_path: Path) -> None:
    script = f"sleep 600 & echo $! >> {tmp_path}/pids; echo no license; exit 3"
    with pytest.raises(AssertionError, match=r"(?s)startup.*exited with code 3.*no license"):
        pyb.explore(switch_on, ["sh", "-c", script], **FAST | {"jobs": 1})
    assert not pids.is_alive(int((tmp_path / "pids").read_text()))
