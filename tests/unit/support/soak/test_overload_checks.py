"""The overload phase notices each kind of failure."""

from datetime import UTC, datetime

import pytest

from pybernetes.machinery.resource import Json
from tests.support.soak.overload_checks import JUDGED_WRITES_MIN, Observations, saturating_writers


def test_the_fewest_writers_near_the_best_rate_saturate() -> None:
    assert saturating_writers({1: 300, 2: 290, 4: 950, 8: 1000, 16: 980}) == 4


@pytest.mark.parametrize("change", [{"status": "Unknown"}, {"lastTransitionTime": "later"}])
def test_a_node_that_is_or_was_not_ready_fails(change: Json) -> None:
    seen = Observations()
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": "first"}
    for condition in (ready, ready | change):
        seen.check_node({"metadata": {"name": "a"}, "status": {"conditions": [condition]}})
    assert seen.problems == ["node a became NotReady"]


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"holderIdentity": "other"}, "Lease a changed its holder"),
        ({"leaseTransitions": 2}, "Lease a changed its holder"),
        ({"renewTime": "2025-12-31T23:59:44Z"}, "Lease a expired"),
    ],
)
def test_a_lost_lease_fails(change: Json, problem: str) -> None:
    seen = Observations()
    held = {"holderIdentity": "a", "renewTime": "2025-12-31T23:59:58Z", "leaseDurationSeconds": 15}
    for spec in (held, held | change):
        seen.check_lease(
            {"metadata": {"name": "a"}, "spec": spec}, datetime(2026, 1, 1, tzinfo=UTC)
        )
    assert seen.problems == [problem]


def test_growing_memory_fails_only_after_enough_writes() -> None:
    seen = Observations(memory_mib={"store-1": [float(mib) for mib in range(100)]})
    assert seen.problems == []
    seen.writes_s = [0.1] * JUDGED_WRITES_MIN
    assert seen.problems == ["store-1: memory grows under overload"]
