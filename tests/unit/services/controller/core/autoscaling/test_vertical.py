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


NO_CHECKPOINTS = StoredCheckpoints({}, timedelta(minutes=1))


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
    """Return a long usage history, which gives narrow recommendation bounds."""
    pod_usage = Usage()
    for hour in range(24 * days):
        pod_usage = pod_usage.with_cpu(cores, NOW - timedelta(hours=24 * days - hour))
    return {"main": replace(pod_usage, samples=24 * 60 * days)}


def actions(
    autoscaler: VerticalPodAutoscaler,
    *pods: Pod,
    resize_error: str = "",
    history: dict[str, Usage] | None = None,
    error: str = "",
    can_resize: bool = True,
) -> list[Any]:
    current = usage() if history is None else history
    result = []
    for action in reconcile(
        Observed(
            autoscaler, error, pods, len(pods), current, NO_CHECKPOINTS, (), 60, NOW, can_resize
        )
    ):
        result.append(action)
        if isinstance(action, TryPatch | TryEvict):
            action.outcome.error = resize_error if isinstance(action, TryPatch) else ""
    assert result.pop() == RecheckAt(NOW + timedelta(seconds=60))
    return result


def updates(result: list[Any]) -> list[str]:
    """Summarize the updates as `resize NAME` and `evict NAME`, in order."""
    words = {TryPatch: "resize", TryEvict: "evict"}
    return [f"{words[type(act)]} {act.obj.metadata.name}" for act in result if type(act) in words]


def status(result: list[Any]) -> dict[str, Any]:
    tree: dict[str, Any] = next(act for act in result if type(act) is Patch).tree["status"]
    return tree


def test_status_has_the_recommendation() -> None:
    written = status(actions(vpa("Off"), pod("a")))
    (recommendation,) = written["recommendation"]["containerRecommendations"]
    assert recommendation["containerName"] == "main"
    assert (
        recommendation["target"]
        == recommendation["uncappedTarget"]
        == recommendation["lowerBound"]
        == IDLE
    )
    provided = {"type": "RecommendationProvided", "status": "True"}
    assert written["conditions"] == [provided | {"lastTransitionTime": "2026-01-10T12:00:00Z"}]


def test_conditions_explain_a_missing_recommendation() -> None:
    no_pods = status(actions(vpa("Off"), history={}))["conditions"]
    assert [(each["type"], each["status"]) for each in no_pods] == [
        ("NoPodsMatched", "True"),
        ("RecommendationProvided", "False"),
    ]
    no_target = status(actions(vpa("Off"), history={}, error="no such thing"))["conditions"]
    assert (no_target[0]["type"], no_target[0]["message"]) == ("ConfigUnsupported", "no such thing")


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
def test_update_mode_selects_resize_eviction_or_nothing(mode: str, done: list[str]) -> None:
    assert updates(actions(vpa(mode), pod("a"), pod("b"))) == done


def test_a_pod_that_cannot_be_resized_is_evicted() -> None:
    result = actions(vpa("InPlaceOrRecreate"), pod("a"), pod("b"), resize_error="qos")
    assert updates(result) == ["resize a", "evict a", "resize b"]
    pending = {"type": "PodResizePending", "status": "True", "reason": "Infeasible"}
    stuck = pod("a", conditions=[pending])
    assert updates(actions(vpa("InPlaceOrRecreate"), stuck, pod("b", "25m"))) == ["evict a"]
    deferred = pending | {"reason": "Deferred", "lastTransitionTime": timestamps.format(NOW)}
    assert updates(actions(vpa("InPlaceOrRecreate"), pod("a", conditions=[deferred]))) == []


def test_pods_are_evicted_in_a_release_without_the_resize_subresource() -> None:
    result = actions(vpa("InPlaceOrRecreate"), pod("a"), pod("b"), can_resize=False)
    assert updates(result) == ["evict a"]


def test_a_resize_names_all_containers_and_changes_their_resources() -> None:
    (resize,) = [
        act for act in actions(vpa("InPlaceOrRecreate"), pod("a")) if type(act) is TryPatch
    ]
    assert resize.subresource == "resize"
    (container,) = resize.tree["spec"]["containers"]
    assert (container["image"], container["resources"]) == ("app", {"requests": IDLE})


def test_evictions_respect_the_tolerance_and_min_replicas() -> None:
    many = [pod(f"p{number}") for number in range(5)]
    assert updates(actions(vpa("Recreate"), *many)) == ["evict p0", "evict p1"]
    assert updates(actions(vpa("Recreate"), many[0])) == []
    assert updates(actions(vpa("Recreate", minReplicas=1), many[0])) == ["evict p0"]


def test_eviction_requirements_can_restrict_evictions_to_increases() -> None:
    growth = [{"resources": ["cpu"], "changeRequirement": "TargetHigherThanRequests"}]
    autoscaler = vpa("Recreate", evictionRequirements=growth)
    assert updates(actions(autoscaler, pod("a"), pod("b"))) == []
    busy = usage(cores=2.0)
    assert updates(actions(autoscaler, pod("a"), pod("b"), history=busy)) == ["evict a"]


def test_pod_within_the_bounds_is_evicted_only_after_12_hours() -> None:
    young_history = {"main": Usage().with_cpu(0.5, NOW)}
    near = pod("a", "400m"), pod("b", "400m")
    assert updates(actions(vpa("Recreate"), *near, history=young_history)) == []
    old = pod("a", "400m", age_h=13), pod("b", "400m", age_h=13)
    assert updates(actions(vpa("Recreate"), *old, history=young_history)) == ["evict a"]


def test_eviction_records_events_on_the_pod_and_the_vpa() -> None:
    result = actions(vpa("Recreate"), pod("a"), pod("b"))
    reasons = [(act.about.metadata.name, act.reason) for act in result if type(act) is RecordEvent]
    assert reasons == [("a", "EvictedByVPA"), ("web", "EvictedPod")]


def pod_metrics(at: datetime, cpu: str = "100m") -> PodMetrics:
    container = {"name": "main", "usage": {"cpu": cpu, "memory": "100Mi"}}
    metadata = {"name": "a", "namespace": "ns"}
    tree = {"metadata": metadata, "timestamp": timestamps.format(at), "containers": [container]}
    return msgspec.convert(tree, PodMetrics)


def test_each_sample_and_oom_kill_is_counted_once() -> None:
    killed = {"reason": "OOMKilled", "finishedAt": timestamps.format(NOW), "exitCode": 137}
    state = [{"name": "main", "lastState": {"terminated": killed}}]
    victim = pod("a", containerStatuses=state)
    once = update_history(UsageHistory(), [victim], [pod_metrics(NOW)])
    assert once.usage["main"].samples == 1
    assert once.peaks["a", "main"].oom > 250 << 20
    assert update_history(once, [victim], [pod_metrics(NOW)]) == once
    more = update_history(once, [victim], [pod_metrics(NOW + timedelta(minutes=1))])
    assert more.usage["main"].samples == 2


def test_usage_history_outlives_deleted_pods() -> None:
    history = update_history(UsageHistory(), [pod("a")], [pod_metrics(NOW)])
    later = update_history(history, [], [])
    assert later == UsageHistory(usage=history.usage)


def test_checkpoint_round_trips_the_usage_history() -> None:
    current = usage(cores=1.5)["main"]
    current, _ = with_memory(current, None, 700 << 20, NOW)
    (create,) = save_checkpoints(vpa("Off"), {"main": current}, NO_CHECKPOINTS, NOW)
    assert isinstance(create, Create)
    assert create.tree["metadata"]["name"] == "web-main"
    written = msgspec.convert(create.tree, VerticalPodAutoscalerCheckpoint)
    restored = usage_of(written)
    assert recommend(restored, 1) == recommend(current, 1)
    stored = StoredCheckpoints({"main": written}, timedelta(minutes=1))
    assert (
        list(save_checkpoints(vpa("Off"), {"main": restored}, stored, NOW + timedelta(seconds=59)))
        == []
    )
    changed = {"main": Usage().with_cpu(3.0, NOW)}
    (patch,) = save_checkpoints(vpa("Off"), changed, stored, NOW + timedelta(minutes=1))
    assert isinstance(patch, Patch)
    merged = merge(create.tree, patch.tree)
    assert usage_of(msgspec.convert(merged, VerticalPodAutoscalerCheckpoint)) == changed["main"]


def test_checkpoint_with_an_unsupported_version_is_ignored() -> None:
    old = {"spec": {"containerName": "main"}, "status": {"version": "v1", "totalSamplesCount": 9}}
    assert usage_of(msgspec.convert(old, VerticalPodAutoscalerCheckpoint)) == Usage()
