"""The conditions that follow from readiness gates and restart rules."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.releases import DEFAULT, NEWEST
from pybernetes.services.nodeagent.core.http.pods import as_running
from pybernetes.services.nodeagent.core.pods.container_status import Report
from pybernetes.services.nodeagent.core.pods.decide import decide
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase, Sandbox
from pybernetes.services.nodeagent.core.pods.plan import Inputs
from pybernetes.services.nodeagent.core.pods.probes import Health
from pybernetes.services.nodeagent.core.pods.status import status
from tests.support.builders import pod, pod_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def condition(type_, tree, code=None, release=DEFAULT):
    phase = Phase.RUNNING if code is None else Phase.EXITED
    run = ContainerRun("main", 0, "x://main", "i", "i", phase, NOW, exit_code=code or 0)
    run = run if code is None else replace(run, finished_at=NOW + timedelta(seconds=1))
    observed = Observed(Sandbox("10.0.0.2"), {"main": (run,)})
    health = Health(True, True)
    inputs = Inputs(
        msgspec.convert(tree, Pod), observed, {"main": health}, {}, NOW, release=release
    )
    conditions = status(Report(inputs, decide(inputs), "10.0.0.1")).conditions
    return next((each.status, each.reason) for each in conditions if each.type == type_)


@pytest.mark.parametrize("gate", [None, "False", "True"])
def test_a_pod_is_ready_only_when_its_readiness_gate_is_true(gate):
    tree = pod_tree(uid="u", readinessGates=[{"conditionType": "balanced"}])
    tree["status"]["conditions"] = [{"type": "balanced", "status": gate}] if gate else []
    expected = ("True", "") if gate == "True" else ("False", "ReadinessGatesNotReady")
    assert condition("Ready", tree) == expected


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (None, ("False", "")),
        (1, ("False", "PodFailed")),
        (7, ("True", "RestartAllContainersStarted")),
    ],
)
def test_all_containers_restart_for_the_exit_code_of_their_rule(code, expected):
    rule = {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [7]}}
    main = {"name": "main", "restartPolicy": "Never", "restartPolicyRules": [rule]}
    tree = pod_tree(uid="u", containers=[main], restartPolicy="Never")
    assert condition("AllContainersRestarting", tree, code) == expected


@pytest.mark.parametrize("phase", [Phase.RUNNING, Phase.EXITED])
def test_only_running_containers_are_listed_as_running(phase):
    observed = Observed(None, {"main": (ContainerRun("main", 0, "x", "i", "i", phase, NOW),)})
    listed = as_running(pod(), observed)
    assert (listed and listed["spec"]["containers"]) == (
        [{"name": "main", "image": "i", "resources": {}}] if phase is Phase.RUNNING else None
    )


@pytest.mark.parametrize(("release", "reason"), [(DEFAULT, ""), (NEWEST, "PodSandboxNotReady")])
def test_stopped_sandbox_has_a_reason_from_1_37_on(release, reason):
    tree = pod_tree(uid="u", restartPolicy="Never")
    assert condition("PodReadyToStartContainers", tree, 0, release) == ("False", reason)
