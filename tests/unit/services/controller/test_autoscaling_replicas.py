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
PATIENCE = ReadinessDelays(cpu_initialization_s=120, initial_readiness_delay_s=10)
TENTH = Tolerance(0.1, 0.1)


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
    given = states.split()
    return [pod(f"p{i}", given[i] if i < len(given) else "ready") for i in range(count)]


@pytest.mark.parametrize(
    ("current", "states", "milli", "target", "wanted"),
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
def test_utilization_asks_for_replicas(
    current: int, states: str, milli: tuple[int | None, ...], target: int, wanted: int
) -> None:
    found = pods(states, len(milli))
    counted = replicas.group_pods(found, samples(*milli), "cpu", PATIENCE, NOW)
    share = Utilization(target, replicas.requests(found, "cpu", ""))
    assert replicas.for_pods(current, counted, share, TENTH) == wanted


@pytest.mark.parametrize(
    ("current", "milli", "target", "wanted"),
    [
        (3, (20_000, 10_000, 30_000), 15_000, 4),
        (5, (12_000, 12_000, 12_000, 12_000, 12_000), 20_000, 3),
        (3, (20_000, 21_000, 21_000), 20_000, 3),
        (5, (20_000, 19_000, 21_000, None, None), 20_000, 5),
    ],
)
def test_averages_ask_for_replicas(
    current: int, milli: tuple[int | None, ...], target: int, wanted: int
) -> None:
    counted = replicas.group_pods(pods("", len(milli)), samples(*milli), "", PATIENCE, NOW)
    assert replicas.for_pods(current, counted, Average(target), TENTH) == wanted


@pytest.mark.parametrize(
    ("current", "states", "ratio", "wanted"),
    [
        (3, "", 20 / 15, 4),
        (3, "", 20 / 19, 3),
        (3, "ready unready unready", 50 / 15, 4),
        (0, "", 1.2, 2),
        (3, "", math.inf, REPLICAS_MAX),
    ],
)
def test_one_number_asks_for_replicas_by_those_that_are_ready(
    current: int, states: str, ratio: float, wanted: int
) -> None:
    found = pods(states, current)
    assert replicas.for_value(current, found, min(ratio, 2**40), TENTH) == wanted


@pytest.mark.parametrize(
    ("running", "total", "each", "wanted"),
    [(3, 20_000, 5_000, 4), (3, 8_600, 3_000, 3), (0, 3, 2, 2)],
)
def test_a_number_is_shared_by_replicas(running: int, total: int, each: int, wanted: int) -> None:
    assert replicas.for_average_value(running, total, each, TENTH) == wanted


@pytest.mark.parametrize(("milli", "wanted"), [(900, 9), (995, 10), (1_500, 10), (1_600, 16)])
def test_tolerances_differ_by_direction(milli: int, wanted: int) -> None:
    found = pods("", 10)
    counted = replicas.group_pods(found, samples(*[milli] * 10), "cpu", PATIENCE, NOW)
    share = Utilization(100, replicas.requests(found, "cpu", ""))
    assert replicas.for_pods(10, counted, share, Tolerance(down=0.01, up=0.5)) == wanted


def message(*given: Any) -> str:
    with pytest.raises(MetricError) as caught:
        replicas.group_pods(*given, "cpu", PATIENCE, NOW)
    return str(caught.value)


def test_it_says_why_nothing_can_be_computed() -> None:
    assert message([], {}) == "no pods returned by selector while calculating replica count"
    unready = "did not receive metrics for targeted pods (pods might be unready)"
    assert message(pods("unready", 1), samples(500)) == unready
    plain = msgspec.convert(pod_tree("plain"), Pod)
    with pytest.raises(MetricError, match="missing request for cpu in container main of Pod plain"):
        replicas.requests([plain], "cpu", "")
    with pytest.raises(MetricError, match="container other not found in Pod p0"):
        replicas.requests(pods("", 1), "cpu", "other")
    with pytest.raises(MetricError, match="no metrics returned matched known pods"):
        Utilization(50, {"p9": 1_000}).ratio({"p0": 100})


def test_requests_are_those_of_the_pod_or_of_all_that_run_side_by_side() -> None:
    asks = {"requests": {"cpu": "250m"}}
    sidecar = {"name": "side", "restartPolicy": "Always", "resources": asks}
    once = {"name": "once", "resources": {"requests": {"cpu": "8"}}}
    tree = pod_tree("p", requests={"cpu": "1"}, initContainers=[once, sidecar])
    plain = msgspec.convert(tree, Pod)
    whole = msgspec.convert(
        {**tree, "spec": {**tree["spec"], "resources": {"requests": {"cpu": "2"}}}}, Pod
    )
    assert replicas.requests([plain], "cpu", "") == {"p": 1_250}
    assert replicas.requests([plain], "cpu", "side") == {"p": 250}
    assert replicas.requests([whole], "cpu", "") == {"p": 2_000}
    assert replicas.requests([whole], "cpu", "main") == {"p": 1_000}
