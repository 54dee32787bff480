"""The API server validates the settings of automatic rollback, and guards its state."""

import copy
from datetime import UTC, datetime

import pytest

from pybernetes.api.core_v1 import PodSpec, PodTemplateSpec
from pybernetes.contracts.auto_rollback import (
    DEADLINE,
    ENABLED,
    STATE,
    WINDOW,
    Failure,
    Rollback,
    State,
    fingerprint,
    state_of,
)
from pybernetes.schema import scheme
from pybernetes.schema.entries import UPDATE, Manager
from pybernetes.services.apiserver.core.resource import Context
from pybernetes.services.apiserver.core.resources.rollbacks import validate_settings, warnings
from pybernetes.services.apiserver.core.resources.statefulsets import StatefulSets
from pybernetes.services.apiserver.core.served_resources import ServedResources

RESTORED = State(good="a", last=Rollback("b", Failure("OOMKilled", ""), generation=2), rollbacks=1)


def updated(annotations: dict[str, str], replicas: int = 1, generation: int = 3) -> tuple:
    metadata = {"generation": generation, "annotations": {STATE: RESTORED.encode()}}
    old = {"metadata": metadata, "spec": {"replicas": 1}}
    new = copy.deepcopy(old) | {"spec": {"replicas": replicas}}
    new["metadata"]["annotations"] = annotations
    strategy = StatefulSets()
    type_ = ServedResources(scheme.load()).find("apps", "v1", "statefulsets").type
    strategy.prepare_for_update(new, old, Context(now=datetime(2026, 1, 1, tzinfo=UTC)))
    strategy.after_update(type_, new, old, Manager("kubectl", UPDATE, "apps/v1"))
    state = state_of(new["metadata"]["annotations"])
    return state.good, state.last and state.last.acknowledged, new["metadata"]["generation"]


@pytest.mark.parametrize("annotations", [{}, {STATE: '{"good": "forged"}'}])
def test_a_write_keeps_the_state_and_acknowledges_the_rollback(annotations):
    assert updated(annotations) == ("a", True, 4)


def test_scaling_and_a_write_before_the_restore_acknowledge_nothing():
    assert updated({}, replicas=2) == ("a", False, 4)
    assert updated({}, generation=2) == ("a", False, 2)


def test_a_template_that_waits_for_its_backoff_gets_a_warning():
    def warned(failures: int, hostname: str = "rejected") -> list[str]:
        rejected = (fingerprint(PodTemplateSpec(spec=PodSpec(hostname="rejected"))),) * failures
        last = Rollback("b", Failure("OOMKilled", ""), 2, at=datetime(2026, 1, 1, tzinfo=UTC))
        metadata = {"annotations": {STATE: State(rejected=rejected, last=last).encode()}}
        spec = {"template": {"spec": {"hostname": hostname}}}
        return [*warnings({"metadata": metadata, "spec": spec})]

    assert warned(1) == warned(3, hostname="fixed") == []
    [warning] = warned(3)
    assert "is not tried before 2026-01-01T00:02:00Z" in warning


@pytest.mark.parametrize(
    ("key", "value", "errors"),
    [
        (ENABLED, "false", 0),
        (ENABLED, "True", 1),
        (ENABLED, "", 1),
        (WINDOW, "0s", 0),
        (WINDOW, "300", 1),
        (WINDOW, "-1s", 1),
        (DEADLINE, "1m30s", 0),
        (DEADLINE, "0s", 1),
    ],
)
def test_settings_are_validated(key, value, errors):
    assert len([*validate_settings({"metadata": {"annotations": {key: value}}})]) == errors
