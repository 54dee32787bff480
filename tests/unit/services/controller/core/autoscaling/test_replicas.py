"""The HPA replica calculator; the expected values come from Kubernetes."""

import math
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import timestamps
from pybernetes.services.controller.core.autoscaling import replicas
from pybernetes.services.controller.core.autoscaling.replicas import (
    REPLICAS_MAX,
    Average,
    MetricError,
    ReadinessDelays,
    Sample,
    Tolerance,
    Utilization,
)
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
READINESS_DELAYS = ReadinessDelays(cpu_initialization_s=120, initial_readiness_delay_s=10)
TOLERANCE = Tolerance(0.1, 0.1)


def pod(name: str, state: str = "ready") -> Pod:
    """A pod that requests one core; `state` is `ready`, `unready`, `hot` (just started), `Pending`
    …
    """
    age_s = 30 if state == "hot" else 3_600
    started = NOW - timedelta(seconds=age_s)
    ready = {
        "type": "Ready",
        "status": "False" if state == "unready" else "True",
        "lastTransitionTime": timestamps.format(started),
    }
    tree = pod_tree(name, requests={"cpu": "1"}, phase="Running")
    tree["status"] |= {"conditions": [ready], "startTime": timestamps.format(started)}
    if state in ("Pending", "Failed"):
        tree["status"]["phase"] = state
    if state == "going":
        tree["metadata"]["deletionTimestamp"] = timestamps.format(NOW)
    return msgspec.convert(tree, Pod)


def samples(*milli: int | None) -> dict[str, Sample]:
    return {f"p{i}": Sample(used, NOW, 60) for i, used in enumerate(milli) if used is not None}


def pods(states: str, count: int) -> list[Pod]:
    state_names = states.split()
    return [pod(f"p{i}", state_names[i] if i < len(state_names) else "ready") for i in range(count)]


@pytest.mark.parametrize(
    ("current", "states", "milli", "target", "expected"),
    [
        (3, "", (300, 500, 700), 30, 5),
        (5, "", (100, 300, 500, 250, 250), 50, 3),
        (3, "", (1010, 1030, 1020), 100, 3),
        # Unready and just-started pods count as zero usage on scale-up …
        (3, "unready", (300, 500, 700), 30, 4),
        (3, "hot", (300, 500, 700), 30, 4),
        (3, "ready unready unready", (400, 500, 700), 30, 3),
        # … and are ignored on scale-down.
        (5, "ready ready ready unready unready", (100, 300, 500, 250, 250), 50, 2),
        (5, "ready ready ready Pending Pending", (100, 300, 500, None, None), 50, 2),
        (2, "ready ready Failed Failed", (500, 700, None, None), 30, 4),
        (2, "ready ready going going", (500, 700, 900, 900), 30, 4),
        # Pods without metrics count as full or zero usage, whichever dampens the change.
        (4, "", (400, 95, None, None), 100, 3),
        (2, "", (1000, None), 100, 2),
        (2, "", (1900, None), 100, 2),
        (2, "", (600, None), 100, 2),
        (3, "unready", (100, 450, None), 50, 3),
        (3, "unready", (100, 2000, None), 50, 4),
        (4, "unready", (100, 100, 100, None), 50, 3),
        (2, "", (100, 100, None), 50, 2),
    ],
)
def test_replicas_for_a_utilization_target(
    current: int, states: str, milli: tuple[int | None, ...], target: int, expected: int
) -> None:
    target_pods = pods(states, len(milli))
    groups = replicas.group_pods(target_pods, samples(*milli), "cpu", READINESS_DELAYS, NOW)
    utilization = Utilization(target, replicas.requests(target_pods, "cpu", ""))
    assert replicas.for_pods(current, groups, utilization, TOLERANCE) == expected


@pytest.mark.parametrize(
    ("current", "milli", "target", "expected"),
    [
        (3, (20_000, 10_000, 30_000), 15_000, 4),
        (5, (12_000, 12_000, 12_000, 12_000, 12_000), 20_000, 3),
        (3, (20_000, 21_000, 21_000), 20_000, 3),
        (5, (20_000, 19_000, 21_000, None, None), 20_000, 5),
    ],
)
def test_replicas_for_a_per_pod_average_value_target(
    current: int, milli: tuple[int | None, ...], target: int, expected: int
) -> None:
    groups = replicas.group_pods(pods("", len(milli)), samples(*milli), "", READINESS_DELAYS, NOW)
    assert replicas.for_pods(current, groups, Average(target), TOLERANCE) == expected


@pytest.mark.parametrize(
    ("current", "states", "ratio", "expected"),
    [
        (3, "", 20 / 15, 4),
        (3, "", 20 / 19, 3),
        (3, "ready unready unready", 50 / 15, 4),
        (0, "", 1.2, 2),
        (3, "", math.inf, REPLICAS_MAX),
    ],
)
def test_replicas_for_a_value_target_use_the_ready_pod_count(
    current: int, states: str, ratio: float, expected: int
) -> None:
    target_pods = pods(states, current)
    assert replicas.for_value(current, target_pods, min(ratio, 2**40), TOLERANCE) == expected


@pytest.mark.parametrize(
    ("running", "total", "each", "expected"),
    [(3, 20_000, 5_000, 4), (3, 8_600, 3_000, 3), (0, 3, 2, 2)],
)
def test_replicas_for_an_object_average_value_target(
    running: int, total: int, each: int, expected: int
) -> None:
    assert replicas.for_average_value(running, total, each, TOLERANCE) == expected


@pytest.mark.parametrize(("milli", "expected"), [(900, 9), (995, 10), (1_500, 10), (1_600, 16)])
def test_tolerances_differ_by_direction(milli: int, expected: int) -> None:
    target_pods = pods("", 10)
    groups = replicas.group_pods(target_pods, samples(*[milli] * 10), "cpu", READINESS_DELAYS, NOW)
    utilization = Utilization(100, replicas.requests(target_pods, "cpu", ""))
    assert replicas.for_pods(10, groups, utilization, Tolerance(down=0.01, up=0.5)) == expected


def message(*args: Any) -> str:
    with pytest.raises(MetricError) as caught:
        replicas.group_pods(*args, "cpu", READINESS_DELAYS, NOW)
    return str(caught.value)


def test_metric_errors_have_the_kubernetes_messages() -> None:
    assert message([], {}) == "no pods returned by selector while calculating replica count"
    unready = "did not receive metrics for targeted pods (pods might be unready)"
    assert message(pods("unready", 1), samples(500)) == unready
    plain_pod = msgspec.convert(pod_tree("plain"), Pod)
    with pytest.raises(MetricError, match="missing request for cpu in container main of Pod plain"):
        replicas.requests([plain_pod], "cpu", "")
    with pytest.raises(MetricError, match="container other not found in Pod p0"):
        replicas.requests(pods("", 1), "cpu", "other")
    with pytest.raises(MetricError, match="no metrics returned matched known pods"):
        Utilization(50, {"p9": 1_000}).ratio({"p0": 100})


def test_requests_use_pod_level_resources_or_containers_plus_sidecars() -> None:
    resources = {"requests": {"cpu": "250m"}}
    sidecar = {"name": "side", "restartPolicy": "Always", "resources": resources}
    once = {"name": "once", "resources": {"requests": {"cpu": "8"}}}
    tree = pod_tree("p", requests={"cpu": "1"}, initContainers=[once, sidecar])
    plain_pod = msgspec.convert(tree, Pod)
    pod_level = msgspec.convert(
        {**tree, "spec": {**tree["spec"], "resources": {"requests": {"cpu": "2"}}}}, Pod
    )
    assert replicas.requests([plain_pod], "cpu", "") == {"p": 1_250}
    assert replicas.requests([plain_pod], "cpu", "side") == {"p": 250}
    assert replicas.requests([pod_level], "cpu", "") == {"p": 2_000}
    assert replicas.requests([pod_level], "cpu", "main") == {"p": 1_000}


def test_any_pod_level_request_makes_the_pods_effective_requests_count() -> None:
    containers = [{"name": "a", "resources": {"requests": {"cpu": "300m"}}}, {"name": "b"}]
    spec = {"resources": {"requests": {"memory": "7"}}, "containers": containers}
    bare = msgspec.convert({"metadata": {"name": "p"}, "spec": spec | {"containers": []}}, Pod)
    spec["overhead"] = {"cpu": "40m", "memory": "2"}
    sandboxed = msgspec.convert({"metadata": {"name": "p"}, "spec": spec}, Pod)
    assert replicas.requests([sandboxed], "cpu", "") == {"p": 340}
    assert replicas.requests([sandboxed], "memory", "") == {"p": 9_000}
    with pytest.raises(MetricError, match="missing pod-level request for cpu in Pod p"):
        replicas.requests([bare], "cpu", "")
