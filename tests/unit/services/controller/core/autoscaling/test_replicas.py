"""The HPA replica calculator. Comments derive the expected values."""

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
READINESS_DELAYS = ReadinessDelays(cpu_initialization_s=200, initial_readiness_delay_s=25)
TOLERANCE = Tolerance(0.1, 0.1)


def pod(name: str, state: str = "ready") -> Pod:
    """A pod that requests one core.

    `state` is `ready`, `unready`, `hot` (just started), `going` (terminating), `Pending` or
    `Failed`.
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
        (4, "", (820, 640, 910, 750), 45, 7),  # 78 %: 4 * 78 / 45 = 6.9
        (6, "", (210, 340, 180, 420, 270, 380), 55, 4),  # 30 %: 6 * 30 / 55 = 3.3
        (4, "", (690, 720, 660, 730), 65, 4),  # 70 % is within a tenth of 65 %
        # Unready and just-started pods count as zero usage on scale-up …
        (4, "unready", (820, 640, 910, 750), 45, 6),  # 57 %: 4 * 57 / 45 = 5.1
        (4, "hot", (820, 640, 910, 750), 45, 6),
        (4, "ready unready unready", (620, 880, 930, 580), 45, 4),  # 60 % turns into 30 %
        # … and are ignored on scale-down: 4 * 22 / 65 = 1.4.
        (6, "unready unready", (970, 890, 160, 240, 290, 190), 65, 2),
        (6, "Pending Pending", (None, None, 160, 240, 290, 190), 65, 2),
        # Failed and terminating pods are always ignored: 3 * 62 / 45 = 4.1.
        (3, "Failed Failed", (None, None, 560, 680, 620), 45, 5),
        (3, "going going", (990, 940, 560, 680, 620), 45, 5),
        # Pods without metrics count as full or zero usage, whichever dampens the change.
        (6, "", (130, 220, 170, 240, None, None), 80, 4),  # 46 %: 6 * 46 / 80 = 3.5
        (3, "", (720, 780, None), 75, 3),  # exactly on target, so nothing is assumed
        (3, "", (1140, 1260, None), 75, 3),  # 120 % turns into 80 %, within the tolerance
        (3, "", (380, 420, None), 75, 3),  # 60 %: 3 * 60 / 75 = 2.4
        (4, "unready", (60, 310, 370, None), 40, 4),  # 34 % turns into 56 %
        (4, "unready", (60, 1230, 1370, None), 40, 7),  # 65 %: 4 * 65 / 40 = 6.5
        (5, "unready", (870, 140, 90, 170, None), 60, 3),  # 35 %: 4 * 35 / 60 = 2.3
        # With surge pods, low usage must not scale up: 5 * 48 / 70 = 3.4.
        (3, "", (330, 360, 340, 370, None), 70, 3),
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
        (4, (7_300, 9_100, 6_400, 8_400), 4_500, 7),  # 31,200 / 4,500 = 6.9
        (4, (1_700, 2_300, 1_900, 2_100), 4_500, 2),  # 8,000 / 4,500 = 1.8
        (2, (4_600, 5_000), 4_500, 2),  # 4,800 is within the tolerance
        (4, (4_200, 4_800, None, None), 4_500, 4),  # exactly on target
        (4, (900, 1_300, None, None), 4_500, 3),  # (2,200 + 2 * 4,500) / 4,500 = 2.5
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
        (5, "", 1.7, 9),  # 5 * 1.7 = 8.5
        (5, "", 1.08, 5),  # within the tolerance
        (5, "unready ready unready", 2.4, 8),  # 3 * 2.4 = 7.2
        (0, "", 2.3, 3),  # from zero, as if there were one pod
        (5, "", math.inf, REPLICAS_MAX),
    ],
)
def test_replicas_for_a_value_target_use_the_ready_pod_count(
    current: int, states: str, ratio: float, expected: int
) -> None:
    target_pods = pods(states, current)
    assert replicas.for_value(current, target_pods, min(ratio, 2**40), TOLERANCE) == expected


@pytest.mark.parametrize(
    ("running", "total", "per_pod", "expected"),
    [
        (4, 4_500, 700, 7),  # 4,500 / 700 = 6.4
        (4, 2_950, 700, 4),  # within a tenth of 4 * 700
        (0, 1_500, 700, 3),  # 1,500 / 700 = 2.1
    ],
)
def test_replicas_for_an_object_average_value_target(
    running: int, total: int, per_pod: int, expected: int
) -> None:
    assert replicas.for_average_value(running, total, per_pod, TOLERANCE) == expected


@pytest.mark.parametrize(
    ("milli", "expected"),
    [
        (930, 38),  # 40 * 0.93 = 37.2
        (970, 40),
        (1_250, 40),  # the limit itself is tolerated
        (1_260, 51),  # 40 * 1.26 = 50.4
    ],
)
def test_tolerances_differ_by_direction(milli: int, expected: int) -> None:
    target_pods = pods("", 40)
    groups = replicas.group_pods(target_pods, samples(*[milli] * 40), "cpu", READINESS_DELAYS, NOW)
    utilization = Utilization(100, replicas.requests(target_pods, "cpu", ""))
    assert replicas.for_pods(40, groups, utilization, Tolerance(down=0.04, up=0.25)) == expected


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
