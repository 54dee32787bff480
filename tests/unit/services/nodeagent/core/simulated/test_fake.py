"""The rules and defaults for pods on the fake runtime."""

from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.core.pods.observed import Observed, Sandbox
from pybernetes.services.nodeagent.core.pods.plan import Inputs
from pybernetes.services.nodeagent.core.pods.probes import Health
from pybernetes.services.nodeagent.core.simulated.behaviour import Behaviour, behaviour_of
from pybernetes.services.nodeagent.core.simulated.fake import (
    apply_behaviour,
    default_lasts_s,
    rules_of,
)
from pybernetes.services.nodeagent.core.simulated.lifecycle import PodIps, advance
from pybernetes.services.nodeagent.core.simulated.observed import started_run
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)
JOB = {"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "j", "controller": True}
HOOK = {"annotations": {"helm.sh/hook": "test"}}


def pod(metadata: Json | None = None, **spec: object) -> Pod:
    tree = pod_tree(uid="u", containers=[{"name": "a"}, {"name": "b"}], **spec)
    tree["metadata"] |= metadata or {}
    return msgspec.convert(tree, Pod)


@pytest.mark.parametrize(
    ("metadata", "policy", "lasts_s"),
    [
        ({}, "Never", None),
        ({"ownerReferences": [JOB]}, "OnFailure", 1),
        ({"ownerReferences": [JOB | {"apiVersion": "example.com/v1"}]}, "Never", None),
        (HOOK, "Never", 1),
        (HOOK, "Always", None),
    ],
)
def test_only_jobs_and_helm_hooks_finish_by_default(
    metadata: Json, policy: str, lasts_s: float | None
) -> None:
    assert default_lasts_s(pod(metadata, restartPolicy=policy)) == lasts_s


@pytest.mark.parametrize(
    ("tree", "message"),
    [
        ({"ready": "never"}, "Expected `array`, got `object`"),
        ([{"ready": "1s..never"}], "[0].ready: time: invalid duration"),
        ([{"cpu": "1"}], "[0]: cpu: Forbidden"),
        ([{"namespace": "other"}], "[0]: namespace: Forbidden"),
        ([{"container": "a", "starts": "1s"}], "[0]: starts: Forbidden"),
        ([{"restarts": 0}], "[0]: container: Required value"),
        ([{"exits": 2**31}], "[0].exits: Expected `int` <= 2147483647"),
    ],
)
def test_invalid_rule_is_named_in_the_error(tree: object, message: str) -> None:
    with pytest.raises(ValueError, match=r".") as error:
        rules_of(tree)
    assert str(error.value).startswith(message)


def test_rule_for_one_run_of_a_container_replaces_the_rule_for_its_pod() -> None:
    crash = {"container": "b", "restarts": 0, "lasts": "0s", "exits": 7}
    subject = pod(restartPolicy="Always")
    behaviour = behaviour_of(subject, rules_of([{"ready": "never"}, crash]))
    state = advance(subject, behaviour, PodIps("127.32.0.2", "127.32.0.1"), NOW)
    a, b = state.status.container_statuses
    assert [(each.restart_count, each.ready) for each in (a, b)] == [(0, False), (1, False)]
    assert b.last_state.terminated is not None
    assert (b.last_state.terminated.exit_code, state.changes_at) == (7, None)


@pytest.mark.parametrize(
    ("ready", "is_ready", "changes_in_s", "is_changing"),
    [("0s", True, None, False), ("1s", False, 1, True), ("1m", False, 60, False)],
)
def test_only_an_imminent_change_is_pending_work(
    ready: str, is_ready: bool, changes_in_s: int | None, is_changing: bool
) -> None:
    observed = Observed(Sandbox("ip"), {"a": (started_run("a", "image", "id", 0, NOW),)})
    inputs = Inputs(pod(), observed, {"a": Health(started=True, ready=True)}, {}, NOW)
    inputs, outlook = apply_behaviour(inputs, behaviour_of(pod(), rules_of([{"ready": ready}])))
    assert (inputs.health["a"].ready, outlook.is_changing) == (is_ready, is_changing)
    assert outlook.changes_at == (changes_in_s and NOW + timedelta(seconds=changes_in_s))


@pytest.mark.parametrize(
    ("reason", "shown"), [("ErrImagePull", Sandbox("ip")), ("ContainerCreating", None)]
)
def test_of_the_configured_failures_only_a_mount_hides_the_sandbox(reason, shown) -> None:
    inputs = Inputs(pod(), Observed(Sandbox("ip"), {}), {}, {}, NOW, awaits_volumes=True)
    inputs, _ = apply_behaviour(inputs, Behaviour(fails=(reason, "on purpose")))
    assert inputs.shown_sandbox == shown
