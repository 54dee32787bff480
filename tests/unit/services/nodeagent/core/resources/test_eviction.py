"""Eviction: thresholds, the ranking of pods, and the messages."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.services.nodeagent.core.node.stats import (
    ContainerStats,
    FsStats,
    MemoryStats,
    NodeStats,
    PodReference,
    PodStats,
    ProcessStats,
    RlimitStats,
    VolumeStats,
)
from pybernetes.services.nodeagent.core.pods.critical import is_critical
from pybernetes.services.nodeagent.core.resources.eviction import (
    for_limits,
    for_pressure,
)
from pybernetes.services.nodeagent.core.resources.pressure import (
    Availability,
    Pressure,
    evaluate,
    observe,
)
from pybernetes.services.nodeagent.core.resources.thresholds import Amount, Threshold
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)
MIB = 1 << 20
HARD = Threshold("memory.available", Amount(100 * MIB))
SOFT = Threshold("memory.available", Amount(200 * MIB), grace_s=30.0)
DISK = Threshold("nodefs.available", Amount(share=0.1), reclaim=Amount(50))


def pod(name: str, resources: dict[str, Any] | None = None, **spec: Any) -> Pod:
    containers = [{"name": "main", "image": "app", "resources": resources or {}}]
    return msgspec.convert(pod_tree(name, uid=name, containers=containers, **spec), Pod)


def stats(name: str, mib: int = 0, pids: int = 0, disk_mib: int = 0, inodes: int = 0) -> PodStats:
    memory = MemoryStats(time=NOW, working_set_bytes=mib * MIB)
    disk = FsStats(time=NOW, used_bytes=disk_mib * MIB, inodes_used=inodes)
    main = ContainerStats(name="main", start_time=NOW, memory=memory, rootfs=disk)
    return PodStats(
        pod_ref=PodReference(name=name, namespace="default", uid=name),
        start_time=NOW,
        containers=(main,),
        memory=memory,
        process_stats=ProcessStats(process_count=pids),
        ephemeral_storage=disk,
    )


def select_eviction(
    threshold: Threshold, pods: list[Pod], usage: list[PodStats], grace_s: int = 0
) -> Any:
    availability = {threshold.signal: Availability(50 * MIB, 1000 * MIB)}
    return for_pressure(
        [threshold], availability, pods, {each.pod_ref.uid: each for each in usage}, grace_s
    )


def test_eviction_signals_are_derived_from_node_stats() -> None:
    memory = MemoryStats(time=NOW, available_bytes=30, working_set_bytes=70)
    node = NodeStats(
        node_name="n",
        start_time=NOW,
        memory=memory,
        system_containers=(ContainerStats(name="pods", start_time=NOW, memory=memory),),
        fs=FsStats(time=NOW, available_bytes=1, capacity_bytes=10, inodes_free=0, inodes=0),
        rlimit=RlimitStats(time=NOW, maxpid=100, curproc=40),
    )
    assert observe(node) == {
        "memory.available": Availability(30, 100),
        "allocatableMemory.available": Availability(30, 100),
        # no inode signal if the file system reports no inodes
        "nodefs.available": Availability(1, 10),
        "pid.available": Availability(60, 100),
    }


def test_hard_threshold_is_due_at_once_and_soft_after_its_grace_period() -> None:
    low = {"memory.available": Availability(90 * MIB, 1000 * MIB)}
    hard = evaluate(Pressure(), (SOFT, HARD), low, 0.0, 300.0)
    assert (hard.due, hard.conditions) == ((HARD,), {"MemoryPressure"})
    first = evaluate(Pressure(), (SOFT,), low, 0.0, 300.0)
    assert (first.due, first.conditions) == ((), {"MemoryPressure"})
    assert evaluate(first, (SOFT,), low, 29.0, 300.0).due == ()
    assert evaluate(first, (SOFT,), low, 30.0, 300.0).due == (SOFT,)
    relieved = evaluate(
        first, (SOFT,), {"memory.available": Availability(999 * MIB, 1000 * MIB)}, 10.0, 300.0
    )
    assert evaluate(relieved, (SOFT,), low, 35.0, 300.0).due == ()  # the grace period restarts


def test_pressure_condition_persists_for_the_transition_period() -> None:
    pressure = evaluate(
        Pressure(), (DISK,), {"nodefs.available": Availability(99, 1000)}, 0.0, 300.0
    )
    enough = {"nodefs.available": Availability(500, 1000)}
    assert evaluate(pressure, (DISK,), enough, 299.0, 300.0).conditions == {"DiskPressure"}
    assert evaluate(pressure, (DISK,), enough, 300.0, 300.0).conditions == frozenset()


def test_eviction_continues_until_the_minimum_reclaim_is_reached() -> None:
    pressure = evaluate(Pressure(), (DISK,), {"nodefs.available": Availability(99, 1000)}, 0.0, 0.0)
    assert evaluate(
        pressure, (DISK,), {"nodefs.available": Availability(149, 1000)}, 1.0, 0.0
    ).due == (DISK,)
    assert (
        evaluate(pressure, (DISK,), {"nodefs.available": Availability(150, 1000)}, 1.0, 0.0).due
        == ()
    )
    assert (
        evaluate(Pressure(), (DISK,), {"nodefs.available": Availability(149, 1000)}, 1.0, 0.0).due
        == ()
    )


def test_memory_is_reclaimed_first() -> None:
    low = {"memory.available": Availability(0, 1000), "nodefs.available": Availability(0, 1000)}
    assert evaluate(Pressure(), (DISK, HARD), low, 0.0, 0.0).due == (HARD, DISK)


def test_pods_are_ranked_by_exceeded_requests_priority_and_usage() -> None:
    resources = {"requests": {"memory": "500Mi"}}
    modest = pod("modest", resources)
    important = pod("important", priority=10)
    greedy = pod("greedy")
    small = pod("small")
    usage = [stats("modest", 400), stats("important", 900), stats("greedy", 60), stats("small", 50)]
    remaining = [modest, important, small, greedy]
    order = []
    while remaining:
        order.append(select_eviction(HARD, remaining, usage).pod)
        remaining.remove(order[-1])
    assert order == [greedy, small, important, modest]


def test_pid_pressure_ranks_by_priority_and_process_count() -> None:
    signal = Threshold("pid.available", Amount(100))
    pods = [pod("few"), pod("many"), pod("vital", priority=1)]
    usage = [stats("few", pids=2), stats("many", pids=9), stats("vital", pids=99)]
    assert select_eviction(signal, pods, usage).pod == pods[1]


def test_disk_pressure_ranks_by_bytes_or_by_inodes() -> None:
    pods = [pod("large"), pod("many")]
    usage = [stats("large", disk_mib=9, inodes=1), stats("many", disk_mib=1, inodes=99)]
    assert select_eviction(DISK, pods, usage).pod == pods[0]
    assert select_eviction(Threshold("nodefs.inodesFree", Amount(5)), pods, usage).pod == pods[1]


@pytest.mark.parametrize(
    ("fields", "annotations"),
    [
        ({"priority": 2_000_001_000}, {}),
        ({}, {"kubernetes.io/config.source": "file"}),
        ({}, {"kubernetes.io/config.mirror": "x"}),
    ],
)
def test_static_and_critical_pods_are_never_evicted(
    fields: dict[str, Any], annotations: dict[str, str]
) -> None:
    tree = msgspec.to_builtins(pod("vital", **fields))
    tree["metadata"]["annotations"] = annotations
    vital = msgspec.convert(tree, Pod)
    assert is_critical(vital)
    assert select_eviction(HARD, [vital], [stats("vital", 900)]) is None
    assert not is_critical(pod("usual", priority=1))


def test_message_names_the_resource_and_containers_over_their_requests() -> None:
    decision = select_eviction(
        HARD, [pod("greedy", {"requests": {"memory": "1Mi"}})], [stats("greedy", 60)]
    )
    assert decision.message == (
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi. "
        "Container main was using 60Mi, request is 1Mi, has larger consumption of memory. "
    )
    assert (decision.grace_s, decision.is_disruption) == (1, True)
    assert decision.annotations == {
        "starved_resource": "memory",
        "offending_containers": "main",
        "offending_containers_usage": "60Mi",
    }


def test_soft_eviction_grace_period_is_capped_by_the_pods_own() -> None:
    usage = [stats("a", 9)]
    assert (
        select_eviction(SOFT, [pod("a", terminationGracePeriodSeconds=90)], usage, 60).grace_s == 60
    )
    assert (
        select_eviction(SOFT, [pod("a", terminationGracePeriodSeconds=5)], usage, 60).grace_s == 5
    )


def test_empty_dir_pod_and_container_storage_limits_cause_eviction() -> None:
    volumes = [{"name": "v", "emptyDir": {"sizeLimit": "1Mi"}}]
    full = VolumeStats(name="v", time=NOW, used_bytes=2 * MIB)
    usage = msgspec.structs.replace(stats("a", disk_mib=3), volumes=(full,))
    decision = for_limits(pod("a", volumes=volumes), usage)
    assert decision is not None
    assert decision.message == 'Usage of EmptyDir volume "v" exceeds the limit "1Mi". '
    limited = {"limits": {"ephemeral-storage": "2Mi"}}
    decision = for_limits(pod("a", limited), usage)
    assert decision is not None
    assert decision.message == (
        "Pod ephemeral local storage usage exceeds the total limit of containers 2Mi. "
    )
    container_only = msgspec.structs.replace(usage, ephemeral_storage=None)
    decision = for_limits(pod("a", limited), container_only)
    assert decision is not None
    assert decision.message == 'Container main exceeded its local ephemeral storage limit "2Mi". '
    assert not decision.is_disruption
    assert for_limits(pod("a", {"limits": {"ephemeral-storage": "3Mi"}}), usage) is None


def test_sidecar_above_its_storage_limit_causes_eviction() -> None:
    limits = {"limits": {"ephemeral-storage": "2Mi"}}
    sidecar = {"name": "main", "restartPolicy": "Always", "resources": limits}
    tree = pod_tree("a", containers=[{"name": "other"}], initContainers=[sidecar])
    usage = msgspec.structs.replace(stats("a", disk_mib=3), ephemeral_storage=None)
    assert for_limits(msgspec.convert(tree, Pod), usage).signal == "ephemeralcontainerfs.limit"
