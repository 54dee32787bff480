"""`pyb.explore`, with an operator that has one bug at a time."""

import socket
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from pybernetes.client.settle import Components
from pybernetes.cluster.spec import ClusterError
from pybernetes.linux import pids
from pybernetes.machinery.errors import Timeout
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Clusters, Pyb
from pybernetes.testbed.core.report import Finding, Outcome
from tests.support.paths import ROOT

pytestmark = [pytest.mark.pybernetes(runtime="fake"), pytest.mark.timeout(600)]

FAST: dict[str, Any] = {"quiet_s": 0.2, "retry_delay_s": 0.1, "references": 2, "jobs": 2}
HANGING_WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: hangs}
webhooks:
- name: hangs.example.com
  clientConfig: {url: "https://127.0.0.1:PORT"}
  objectSelector: {matchLabels: {lamp: switch}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
  timeoutSeconds: 11
  sideEffects: None
  admissionReviewVersions: [v1]
"""


def command(bug: str) -> list[str]:
    return [sys.executable, str(ROOT / "tests/support/lamp_operator.py"), bug]


def switch(state: str) -> Json:
    metadata = {"name": "switch", "labels": {"lamp": "switch"}}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"lamp": state}}


def switch_on(pyb: Pyb) -> Iterator[str]:
    pyb.apply(switch("on"))
    yield "switch on"


def test_each_bug_is_found_once_and_its_lines_fail_until_it_is_fixed(
    pyb: Pyb, pyb_factory: Clusters
) -> None:
    pyb.apply(switch("off"))
    faults = ["fail", "lost-response", "stale-view", "late-watch"]
    report = pyb.explore(switch_on, command("careless"), check=False, faults=faults, **FAST)
    assert {each.plan.replace(pyb.namespace, "NS"): each.outcome for each in report.results} == {
        "create secrets NS/lamp-* fails with 500 in step 1": Outcome.FAILED,
        "the response to create secrets NS/lamp-* is lost in step 1": Outcome.PASSED,
        "restart on a view of configmaps that lacks step 1": Outcome.FAILED,
        "late watch of configmaps in step 1": Outcome.PASSED,
    }
    assert [each.timeline[-1].replace(pyb.namespace, "NS") for each in report.findings] == [
        "  Secret NS/lamp-*: there are 0, expected 1",
        "  Secret NS/lamp-* was deleted and created again; undisturbed runs keep it",
    ]
    start = pyb.snapshot()

    def run(finding: Finding, bug: str) -> int:
        """Return the number of lines that run without a failed assertion."""
        with pyb_factory.restore(start) as cluster:
            names = {"pyb": cluster.in_namespace(pyb.namespace), "switch_on": switch_on}
            for number, line in enumerate(finding.code):
                try:
                    exec(line.replace("careless", bug), names)
                except AssertionError:
                    return number
        return len(finding.code)

    ignored, stale = report.findings
    assert run(ignored, "careless") == len(ignored.code) - 1
    assert run(ignored, "none") == len(ignored.code)
    assert run(stale, "careless") == len(stale.code) - 1


def recreate(pyb: Pyb) -> Iterator[str]:
    yield from switch_on(pyb)
    pyb.delete("configmap", "switch")
    yield "delete"
    yield from switch_on(pyb)


def test_an_operator_that_sleeps_locks_and_streams_is_blamed_only_for_its_bugs(pyb: Pyb) -> None:
    key = f"secrets {pyb.namespace}/key"
    switch = f"configmaps {pyb.namespace}/switch"
    stale = "restart after step 3 on a view of configmaps from the deletion in step 2"
    expected = {
        f"patch {switch} fails with 409 in step 1": Outcome.PASSED,
        f"get {key} fails with 500 in step 1": Outcome.FAILED,
        stale: Outcome.FAILED,
    }
    vault = [sys.executable, str(ROOT / "tests/support/vault_operator.py")]
    options = FAST | {"plans": [*expected], "env": {"WATCHED": pyb.namespace}}
    report = pyb.explore(recreate, vault, check=False, **options)
    assert {each.plan: each.outcome for each in report.results} == expected
    assert report.findings[0].replay == f'pyb.explore(..., plans=["{stale}"])'
    *lines, check = report.findings[0].code
    assert pyb.namespace not in "".join(lines)
    exec("\n".join(lines), names := {"pyb": pyb, "recreate": recreate})
    with pytest.raises(AssertionError):
        exec(check, names)


def test_a_race_a_violated_invariant_and_a_broken_one_leave_the_other_plans(
    pyb: Pyb, tmp_path: Path
) -> None:
    def scenario(pyb: Pyb) -> None:
        pyb.apply(switch("on"))
        while not pyb.list("secrets", "lamp"):
            pyb.settle()
        pyb.apply(switch("on") | {"metadata": {"name": "done"}})

    def stays_dark(objects: Sequence[Json]) -> bool:
        names = {each["metadata"]["name"].partition("-")[0] for each in objects}
        if "done" in names and any(each.get("type") == "retried" for each in objects):
            raise RuntimeError("broken")
        return "lamp" not in names

    options = FAST | {"env": {"FIRST": str(tmp_path / "first")}, "invariants": [stays_dark]}
    with pytest.raises(AssertionError) as failure:
        pyb.explore(scenario, command("race"), faults=["downtime", "fail"], **options)
    lines = str(failure.value).replace(pyb.namespace, "NS").splitlines()
    assert lines[0].startswith("1. race: Secret NS/lamp-*: metadata.labels.lamp is ")
    assert "2. without any fault: invariant stays_dark is violated: it returned False" in lines
    assert lines[-3].endswith("in step 1: step 1: invariant stays_dark fails: RuntimeError: broken")
    assert lines[-1].startswith("Incomplete: 2 findings")
    assert lines[-1].endswith("Plans: 1 passed, 1 not judged.")


def test_an_operator_that_never_settles_is_named(pyb: Pyb, monkeypatch) -> None:
    monkeypatch.setattr("pybernetes.testbed.explore.run.CHANGES_MAX", 10)
    with pytest.raises(
        AssertionError, match=r"step 1, without any fault: (writes never|the operator is not)"
    ):
        pyb.explore(switch_on, command("never-settles"), **FAST | {"jobs": 1})


def test_a_webhook_that_hangs_for_longer_than_a_normal_deadline_is_named(pyb: Pyb) -> None:
    def scenario(pyb: Pyb) -> None:
        pyb.apply(HANGING_WEBHOOK.replace("PORT", str(listener.getsockname()[1])))
        pyb.settle()
        pyb.apply(switch("on"))

    message = r'(?s)^step 1, without any fault: .* webhook "hangs.example.com".*\nOperator `'
    listener = socket.create_server(("127.0.0.1", 0))
    with listener, pytest.raises(AssertionError, match=message):
        pyb.explore(scenario, command("none"), **FAST | {"jobs": 1})


def test_an_operator_that_crashes_leaves_nothing_running(pyb: Pyb, tmp_path: Path) -> None:
    script = f"sleep 600 & echo $! >> {tmp_path}/pids; echo no license; exit 3"
    with pytest.raises(AssertionError, match=r"(?s)startup.*exited with code 3.*no license"):
        pyb.explore(switch_on, ["sh", "-c", script], **FAST | {"jobs": 1})
    assert not pids.start_time(int((tmp_path / "pids").read_text()))


def test_a_start_that_is_too_slow_is_named(pyb: Pyb, pyb_factory: Clusters, monkeypatch) -> None:
    with pytest.raises(AssertionError, match=r"^(setup|startup.*): the time limit of 0.01 s has"):
        pyb.explore(switch_on, command("none"), time_limit_s=0.01)

    async def times_out(*_: object, **__: object) -> None:
        raise Timeout("Deadline Exceeded")

    start = pyb.snapshot()
    message = "a new cluster is not ready: the API server does not respond"
    with monkeypatch.context() as patch:
        patch.setattr(Components, "settle", times_out)
        with pytest.raises(ClusterError, match=message):
            pyb_factory.restore(start)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"references": 1}, "references: Invalid value: 1: must be 2 to 16"),
        ({"faults": ["kil"]}, "faults: Unsupported value: 'kil'"),
        ({"ignore": "Secret"}, "ignore: Invalid value: 'Secret': must be a list"),
        ({"time_limit_s": float("nan")}, "time_limit_s: Invalid value: nan"),
        ({"shard": "0/2"}, "shard: Invalid value: '0/2': must be like 1/4"),
    ],
)
def test_bad_input_is_refused(pyb: Pyb, options: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        pyb.explore(switch_on, command("none"), **options)


def test_a_cluster_of_separate_processes_is_refused(pyb: Pyb, pyb_factory: Clusters) -> None:
    with pyb_factory.in_processes(runtime="fake") as cluster:
        namespace = cluster.namespace()
        with pytest.raises(ValueError, match="explore: needs a dedicated cluster"):
            namespace.explore(switch_on, command("none"))
