"""The VPA reconciler: recommendations, in-place resizes, evictions and checkpoints."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.autoscaling_k8s_io_v1 import (
    VerticalPodAutoscaler,
    VerticalPodAutoscalerCheckpoint,
)
from pybernetes.api.core_v1 import Pod
from pybernetes.api.metrics_v1beta1 import PodMetrics
from pybernetes.machinery import timestamps
from pybernetes.machinery.patch import merge
from pybernetes.services.controller.core.actions import Create, Patch, RecheckAt, RecordEvent
from pybernetes.services.controller.core.autoscaling.attempts import TryEvict, TryPatch
from pybernetes.services.controller.core.autoscaling.checkpoints import (
    StoredCheckpoints,
    save_checkpoints,
    usage_of,
)
from pybernetes.services.controller.core.autoscaling.observations import (
    UsageHistory,
    update_history,
)
from pybernetes.services.controller.core.autoscaling.recommender import (
    Usage,
    recommend,
    with_memory,
)
from pybernetes.services.controller.core.autoscaling.vertical import Observed, reconcile
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 10, 12, tzinfo=UTC)
OWNED = [
    {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "w", "uid": "r", "controller": True}
]
IDLE = {"cpu": "25m", "memory": "262144k"}


KEPT = StoredCheckpoints({}, timedelta(minutes=1))


def vpa(mode: str, **policy: Any) -> VerticalPodAutoscaler:
    spec = {
        "targetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "updatePolicy": {"updateMode": mode, **policy},
    }
    tree = {"metadata": {"name": "web", "namespace": "ns", "uid": "v"}, "spec": spec}
    return msgspec.convert(tree, VerticalPodAutoscaler)


def pod(name: str, cpu: str = "1", *, age_h: float = 1, **status: Any) -> Pod:
    tree = pod_tree(name, uid=name, requests={"cpu": cpu, "memory": "262144k"}, phase="Running")
    tree["metadata"]["ownerReferences"] = OWNED
    tree["status"] |= {"startTime": timestamps.format(NOW - timedelta(hours=age_h)), **status}
    return msgspec.convert(tree, Pod)


def usage(days: int = 8, cores: float = 0.0) -> dict[str, Usage]:
    """A long history: the bounds are narrow."""
    found = Usage()
    for hour in range(24 * days):
        found = found.with_cpu(cores, NOW - timedelta(hours=24 * days - hour))
    return {"main": replace(found, samples=24 * 60 * days)}


def actions(
    of: VerticalPodAutoscaler,
    *pods: Pod,
    refusal: str = "",
    seen: dict[str, Usage] | None = None,
    error: str = "",
) -> list[Any]:
    known = usage() if seen is None else seen
    found = []
    for action in reconcile(Observed(of, error, pods, len(pods), known, KEPT, (), 60, NOW)):
        found.append(action)
        if isinstance(action, TryPatch | TryEvict):
            action.outcome.error = refusal if isinstance(action, TryPatch) else ""
    assert found.pop() == RecheckAt(NOW + timedelta(seconds=60))
    return found


def touched(found: list[Any]) -> list[str]:
    """Summarize the updates as `resize NAME` and `evict NAME`, in order."""
    words = {TryPatch: "resize", TryEvict: "evict"}
    return [f"{words[type(act)]} {act.obj.metadata.name}" for act in found if type(act) in words]


def status(found: list[Any]) -> dict[str, Any]:
    tree: dict[str, Any] = next(act for act in found if type(act) is Patch).tree["status"]
    return tree


def test_it_says_what_is_best() -> None:
    told = status(actions(vpa("Off"), pod("a")))
    (best,) = told["recommendation"]["containerRecommendations"]
    assert best["containerName"] == "main"
    assert best["target"] == best["uncappedTarget"] == best["lowerBound"] == IDLE
    provided = {"type": "RecommendationProvided", "status": "True"}
    assert told["conditions"] == [provided | {"lastTransitionTime": "2026-01-10T12:00:00Z"}]


def test_it_says_why_nothing_is_recommended() -> None:
    lonely = status(actions(vpa("Off"), seen={}))["conditions"]
    assert [(each["type"], each["status"]) for each in lonely] == [
        ("NoPodsMatched", "True"),
        ("RecommendationProvided", "False"),
    ]
    lost = status(actions(vpa("Off"), seen={}, error="no such thing"))["conditions"]
    assert (lost[0]["type"], lost[0]["message"]) == ("ConfigUnsupported", "no such thing")


@pytest.mark.parametrize(
    ("mode", "done"),
    [
        ("Off", []),
        ("Initial", []),
        ("Recreate", ["evict a"]),
        ("Auto", ["evict a"]),
        ("InPlaceOrRecreate", ["resize a", "resize b"]),
    ],
)
def test_modes_decide_what_happens_to_pods(mode: str, done: list[str]) -> None:
    assert touched(actions(vpa(mode), pod("a"), pod("b"))) == done


def test_a_pod_that_cannot_be_resized_is_evicted() -> None:
    found = actions(vpa("InPlaceOrRecreate"), pod("a"), pod("b"), refusal="qos")
    assert touched(found) == ["resize a", "evict a", "resize b"]
    pending = {"type": "PodResizePending", "status": "True", "reason": "Infeasible"}
    stuck = pod("a", conditions=[pending])
    assert touched(actions(vpa("InPlaceOrRecreate"), stuck, pod("b", "25m"))) == ["evict a"]
    waits = pending | {"reason": "Deferred", "lastTransitionTime": timestamps.format(NOW)}
    assert touched(actions(vpa("InPlaceOrRecreate"), pod("a", conditions=[waits]))) == []


def test_a_resize_names_all_containers_and_changes_their_resources() -> None:
    (resize,) = [
        act for act in actions(vpa("InPlaceOrRecreate"), pod("a")) if type(act) is TryPatch
    ]
    assert resize.subresource == "resize"
    (container,) = resize.tree["spec"]["containers"]
    assert (container["image"], container["resources"]) == ("app", {"requests": IDLE})


def test_so_many_are_left_that_the_workload_goes_on() -> None:
    many = [pod(f"p{number}") for number in range(5)]
    assert touched(actions(vpa("Recreate"), *many)) == ["evict p0", "evict p1"]
    assert touched(actions(vpa("Recreate"), many[0])) == []
    assert touched(actions(vpa("Recreate", minReplicas=1), many[0])) == ["evict p0"]


def test_evictions_may_be_for_growth_only() -> None:
    growth = [{"resources": ["cpu"], "changeRequirement": "TargetHigherThanRequests"}]
    asked = vpa("Recreate", evictionRequirements=growth)
    assert touched(actions(asked, pod("a"), pod("b"))) == []
    busy = usage(cores=2.0)
    assert touched(actions(asked, pod("a"), pod("b"), seen=busy)) == ["evict a"]


def test_within_the_bounds_only_old_pods_are_made_anew() -> None:
    young_history = {"main": Usage().with_cpu(0.5, NOW)}
    near = pod("a", "400m"), pod("b", "400m")
    assert touched(actions(vpa("Recreate"), *near, seen=young_history)) == []
    old = pod("a", "400m", age_h=13), pod("b", "400m", age_h=13)
    assert touched(actions(vpa("Recreate"), *old, seen=young_history)) == ["evict a"]


def test_people_are_told_of_evictions() -> None:
    found = actions(vpa("Recreate"), pod("a"), pod("b"))
    reasons = [(act.about.metadata.name, act.reason) for act in found if type(act) is RecordEvent]
    assert reasons == [("a", "EvictedByVPA"), ("web", "EvictedPod")]


def measured(at: datetime, cpu: str = "100m") -> PodMetrics:
    container = {"name": "main", "usage": {"cpu": cpu, "memory": "100Mi"}}
    metadata = {"name": "a", "namespace": "ns"}
    tree = {"metadata": metadata, "timestamp": timestamps.format(at), "containers": [container]}
    return msgspec.convert(tree, PodMetrics)


def test_a_measurement_and_a_kill_count_once() -> None:
    killed = {"reason": "OOMKilled", "finishedAt": timestamps.format(NOW), "exitCode": 137}
    state = [{"name": "main", "lastState": {"terminated": killed}}]
    victim = pod("a", containerStatuses=state)
    once = update_history(UsageHistory(), [victim], [measured(NOW)])
    assert once.usage["main"].samples == 1
    assert once.peaks["a", "main"].oom > 250 << 20
    assert update_history(once, [victim], [measured(NOW)]) == once
    more = update_history(once, [victim], [measured(NOW + timedelta(minutes=1))])
    assert more.usage["main"].samples == 2


def test_pods_that_are_gone_leave_what_they_taught() -> None:
    memory = update_history(UsageHistory(), [pod("a")], [measured(NOW)])
    later = update_history(memory, [], [])
    assert later == UsageHistory(usage=memory.usage)


def test_what_was_learnt_is_kept_and_read_again() -> None:
    known = usage(cores=1.5)["main"]
    known, _ = with_memory(known, None, 700 << 20, NOW)
    (create,) = save_checkpoints(vpa("Off"), {"main": known}, KEPT, NOW)
    assert isinstance(create, Create)
    assert create.tree["metadata"]["name"] == "web-main"
    written = msgspec.convert(create.tree, VerticalPodAutoscalerCheckpoint)
    again = usage_of(written)
    assert recommend(again, 1) == recommend(known, 1)
    kept = StoredCheckpoints({"main": written}, timedelta(minutes=1))
    assert (
        list(save_checkpoints(vpa("Off"), {"main": again}, kept, NOW + timedelta(seconds=59))) == []
    )
    changed = {"main": Usage().with_cpu(3.0, NOW)}
    (patch,) = save_checkpoints(vpa("Off"), changed, kept, NOW + timedelta(minutes=1))
    assert isinstance(patch, Patch)
    merged = merge(create.tree, patch.tree)
    assert usage_of(msgspec.convert(merged, VerticalPodAutoscalerCheckpoint)) == changed["main"]


def test_a_checkpoint_of_another_time_says_nothing() -> None:
    old = {"spec": {"containerName": "main"}, "status": {"version": "v1", "totalSamplesCount": 9}}
    assert usage_of(msgspec.convert(old, VerticalPodAutoscalerCheckpoint)) == Usage()
