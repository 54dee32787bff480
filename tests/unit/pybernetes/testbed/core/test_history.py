from itertools import pairwise
from typing import Any

import pytest

from pybernetes.testbed.core import history
from pybernetes.testbed.core.history import Change
from pybernetes.testbed.core.states import Ignores, Key

KEY = Key("widgets.example.com", "Widget", "ns", "a")


def changes(statuses: dict[float, Any]) -> list[Change]:
    objects = [(time, {"metadata": {}, "status": each}) for time, each in statuses.items()]
    return [Change(time, 0, KEY, old, new) for (_, old), (time, new) in pairwise(objects)]


def test_a_new_timestamp_is_no_progress_and_ends_no_pause() -> None:
    phases = {0: "New", 1: "Busy", 3: "Busy", 5: "Ready", 9: "Ready"}
    made = changes({t: {"phase": p, "at": f"2026-01-02T03:04:0{t}Z"} for t, p in phases.items()})
    times = history.progress_times(made, Ignores())
    assert (times, history.pauses([0, *times], 1)) == ([1, 5], [4])


def test_a_counter_is_periodic_but_a_burst_is_not() -> None:
    burst = {n / 10: {"ready": n, "last checks": 0} for n in range(9)}
    made = changes(burst | {5.0 * n: {"ready": 8, "last checks": n} for n in range(1, 6)})
    ignores = Ignores()
    assert history.periodic_fields(made, ignores, 1) == ["Widget:status.last*checks"]
    ignores.add("Widget:status.last*checks")
    assert history.progress_times(made, ignores)[-1] == 0.8


def waiting(reason):
    return [{"state": {"waiting": {"reason": reason, "message": "why"}}}]


BLOCKED = {
    "InvalidImageName": {"containerStatuses": waiting("InvalidImageName")},
    "CreateContainerConfigError": {
        "initContainerStatuses": waiting("CreateContainerConfigError"),
        "containerStatuses": waiting("PodInitializing"),
    },
    "Unschedulable": {"conditions": [{"reason": "Unschedulable", "message": "why"}]},
}


@pytest.mark.parametrize("reason", BLOCKED)
def test_only_a_pod_that_still_waits_is_blocked(reason: str) -> None:
    key = Key("pods", "Pod", "ns", "a")
    waits, runs = (
        Change(0, 0, key, None, {"status": status})
        for status in (BLOCKED[reason], {"containerStatuses": [{"state": {"running": {}}}]})
    )
    assert [*history.blocked_pods([runs, waits])] == [(key, reason, "why")]
    assert [*history.blocked_pods([waits, runs])] == []


def test_renewing_a_time_is_idle_unless_that_loops_on_every_machine() -> None:
    times = ["05Z", "06Z", "06.1Z", "06.2Z"]
    made = changes({0: {}} | {n: {"at": f"2026-01-02T03:04:{t}"} for n, t in enumerate(times, 1)})
    assert [each.is_idle(Ignores()) for each in made] == [False, True, False, False]
