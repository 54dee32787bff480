"""The scheduling queue: order, backoff, and the events that wake unschedulable pods."""

import pytest

from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import Change, PodInfo
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from pybernetes.services.scheduler.core.queue import (
    EARLY_INTERVAL_S,
    UNSCHEDULABLE_MAX_S,
    SchedulingQueue,
    State,
)
from tests.support.builders import node, pod

HINTS = {"Fit": frozenset({Change.POD_REMOVED}), "Taint": frozenset({Change.NODE_TAINTS})}


def queue_of(*pods: PodInfo) -> SchedulingQueue:
    queue = SchedulingQueue(HINTS)
    for each in pods:
        queue.set(each)
    return queue


def info(name: str, **fields: object) -> PodInfo:
    return PodInfo.of(pod(name, **fields))


def popped(queue: SchedulingQueue, now_s: float = 0.0) -> str | None:
    queued = queue.pop(now_s)
    return queued.pod.uid if queued is not None else None


def test_pods_are_popped_by_priority_then_age() -> None:
    queue = queue_of(info("old"), info("new"), info("urgent", priority=10))
    assert [popped(queue) for _ in range(4)] == ["urgent", "old", "new", None]


def test_unschedulable_pod_wakes_only_on_a_hinted_event() -> None:
    queue = queue_of(info("a"))
    popped(queue)
    queue.mark_unschedulable("a", frozenset({"Fit"}), 0.0)
    queue.wake(frozenset({Change.NODE_TAINTS, Change.NODE_ADDED}), 100.0)
    assert popped(queue, 100.0) is None
    queue.wake(frozenset({Change.POD_REMOVED}), 100.0)
    assert popped(queue, 100.0) == "a"


def test_pod_removal_wakes_only_pods_that_may_fit_or_preempt() -> None:
    cluster = Cluster()
    cluster.set_node(node("a", cpu="4"))
    for name, cpu in (("one", "1"), ("three", "3")):
        cluster.set_pod(pod(name, requests={"cpu": cpu}, node="a"))
    queue = SchedulingQueue(default_profile(cluster).hints())
    waiting = info("small", requests={"cpu": "1"}), info("large", requests={"cpu": "2"})
    for each in (*waiting, info("important", requests={"cpu": "8"}, priority=5)):
        queue.set(each)
        popped(queue)
        queue.mark_unschedulable(each.uid, frozenset({"NodeResourcesFit"}), 0.0)
    changes = cluster.remove_pod("one")
    queue.wake(changes, 100.0, has_room=cluster.may_fit_on("a"))
    assert [popped(queue, 100.0) for _ in range(3)] == ["important", "small", None]


def test_pending_work_excludes_unschedulable_pods() -> None:
    queue = queue_of(info("active"), info("refused"), info("failed"))
    assert [popped(queue) for _ in range(3)] == ["active", "refused", "failed"]
    queue.mark_unschedulable("refused", frozenset({"Fit"}), 0.0)
    queue.back_off("failed", 0.0)
    assert [each.uid for each in queue.left()] == ["active", "failed"]


def test_pod_in_a_cluster_without_nodes_wakes_on_node_added() -> None:
    queue = queue_of(info("a"))
    popped(queue)
    queue.mark_unschedulable("a", frozenset(), 0.0)
    queue.wake(frozenset({Change.NODE_ADDED}), 50.0)
    assert popped(queue, 50.0) == "a"


def test_backoff_doubles_with_each_attempt() -> None:
    queue = queue_of(info("a"))
    now_s = 0.0
    waits = []
    for _ in range(8):
        assert popped(queue, now_s) == "a"
        queue.back_off("a", now_s)
        assert queue.state_of("a") is State.BACKING_OFF
        due_s = queue.next_due_s()
        assert due_s is not None
        waits.append(round(due_s - now_s, 1))
        now_s = due_s
    assert waits == [1, 2, 4, 8, 10, 10, 10, 10]


def test_unschedulable_pod_is_retried_after_the_maximum_wait() -> None:
    queue = queue_of(info("a"))
    popped(queue)
    queue.mark_unschedulable("a", frozenset({"Fit"}), 0.0)
    assert queue.next_due_s() == UNSCHEDULABLE_MAX_S
    assert popped(queue, UNSCHEDULABLE_MAX_S - 1) is None
    assert popped(queue, UNSCHEDULABLE_MAX_S) == "a"


def test_spec_change_wakes_an_unschedulable_pod_but_status_does_not() -> None:
    queue = queue_of(info("a"))
    popped(queue)
    queue.mark_unschedulable("a", frozenset({"Fit"}), 0.0)
    queue.set(info("a", phase="Failed"))
    assert popped(queue) is None
    queue.set(info("a", tolerations=[{"operator": "Exists"}]))
    queued = queue.pop(0.0)
    assert queued is not None
    assert queued.pod.pod.spec.tolerations


def test_removed_pod_is_not_popped_or_requeued() -> None:
    queue = queue_of(info("a"), info("b"))
    queue.remove("a")
    assert popped(queue) == "b"
    queue.remove("b")
    queue.back_off("b", 0.0)
    assert (len(queue), queue.next_due_s(), popped(queue, 100.0)) == (0, None, None)


def test_failed_pod_is_requeued_after_its_backoff() -> None:
    queue = queue_of(info("a"))
    popped(queue)
    queue.back_off("a", 5.0)
    assert popped(queue, 5.9) is None
    assert popped(queue, 6.0) == "a"


def test_queue_counts_pods_by_state_plugin_and_event() -> None:
    queue = queue_of(info("a"), info("b"), info("c"), info("d"))
    for uid, plugins in (("a", {"Fit"}), ("b", {"Fit", "Taint"})):
        popped(queue)
        queue.mark_unschedulable(uid, frozenset(plugins), 0.0)
    popped(queue)
    assert queue.counts() == {State.UNSCHEDULABLE: 2, State.IN_FLIGHT: 1, State.ACTIVE: 1}
    profile = "default-scheduler"
    assert queue.unschedulable_counts() == {("Fit", profile): 2, ("Taint", profile): 1}
    queue.wake(frozenset({Change.POD_REMOVED}), 100.0)
    assert queue.incoming == {
        ("active", "PodAdd"): 4,
        ("unschedulable", "ScheduleAttemptFailure"): 2,
        ("active", "PodRemoved"): 2,
    }


@pytest.mark.parametrize("is_relabelled", [True, False])
def test_a_change_during_an_attempt_leads_to_another_attempt(is_relabelled: bool) -> None:
    queue = SchedulingQueue({"Extender": frozenset({Change.NODE_LABELS})})
    queue.set(PodInfo.of(pod("web")))
    queue.pop(0)
    if is_relabelled:
        queue.set(PodInfo.of(pod("web", labels={"licence": "yes"})))
    else:
        queue.wake(frozenset({Change.NODE_LABELS}), 0)
    for now_s, state in ((10, State.BACKING_OFF), (20, State.UNSCHEDULABLE)):
        queue.mark_unschedulable("web", frozenset({"Extender"}), now_s)
        assert queue.state_of("web") is state
        queue.pop(now_s + 5)


def test_woken_pods_skip_their_backoff_while_no_pod_is_active():
    queue = queue_of(info("low"), info("high", priority=1), info("gone"))
    while uid := popped(queue):
        queue.mark_unschedulable(uid, frozenset({"Fit"}), 0.0)
    queue.wake(frozenset({Change.POD_REMOVED}), 0.0)
    queue.remove("gone")
    queue.set(info("new"))
    assert [popped(queue) for _ in range(3)] == ["new", "high", None]
    assert queue.next_due_s() == EARLY_INTERVAL_S
    assert popped(queue, EARLY_INTERVAL_S) == "low"
    assert (popped(queue, 0.5), queue.next_due_s()) == (None, None)


def test_a_failed_pod_queues_behind_the_pods_that_were_waiting():
    queue = queue_of(info("a"), info("b"))
    queue.back_off(popped(queue), 0.0)
    queue.set(info("c"))
    assert [popped(queue, 30.0) for _ in range(3)] == ["b", "a", "c"]
