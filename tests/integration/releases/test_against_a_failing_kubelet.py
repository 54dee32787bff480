"""A node that fails looks the same on our cluster as on Kubernetes with two kubelets.

Both clusters take the same steps at the same time, and each must show what this file expects. So a
failure of `ReferenceNodes` means that the expectation is wrong.
"""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.failing_node import clients, workload
from tests.support.failing_node.clients import ANSWERED, SILENT, Route
from tests.support.failing_node.clusters import (
    HEALTHY,
    VICTIM,
    Fault,
    OurNodes,
    ReferenceNodes,
    TwoNodes,
)
from tests.support.failing_node.workload import EVICTED, FAR, NEAR, ONCE
from tests.support.machines import sides
from tests.support.traffic_differential.outcomes import REFUSED, RESET
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("root", "kubelet", "coredns", "busybox"), pytest.mark.timeout(900)]

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
UNREACHABLE = "node.kubernetes.io/unreachable"

RUNNING = {
    "phase": "Running",
    "PodScheduled": "True",
    "PodReadyToStartContainers": "True",
    "Initialized": "True",
    "ContainersReady": "True",
    "Ready": "True",
    "ready": True,
    "restartCount": 0,
    "state": "running",
    "lastState": "",
}
STRANDED = {**RUNNING, "Ready": "False"}
BEFORE = {
    "node": {
        "MemoryPressure": "False KubeletHasSufficientMemory",
        "DiskPressure": "False KubeletHasNoDiskPressure",
        "PIDPressure": "False KubeletHasSufficientPID",
        "Ready": "True KubeletReady",
    },
    "taints": [],
    "endpoints": [["ready", "serving"]],
    FAR: RUNNING,
    ONCE: RUNNING,
    EVICTED: RUNNING,
}
DURING = {
    "node": dict.fromkeys(BEFORE["node"], "Unknown NodeStatusUnknown"),
    "taints": [f"{UNREACHABLE}:NoExecute", f"{UNREACHABLE}:NoSchedule"],
    "endpoints": [[]],
    FAR: STRANDED,
    ONCE: STRANDED,
    EVICTED: {
        **STRANDED,
        "phase": "Running, deleted",
        "DisruptionTarget": "True DeletionByTaintManager",
    },
}
WHILE_OUT_OF_SERVICE = {
    **DURING,
    "taints": [f"{OUT_OF_SERVICE}:NoExecute", *DURING["taints"]],
    EVICTED: None,
}
HEALED = {**BEFORE, EVICTED: None}
REBOOTED = {
    **HEALED,
    FAR: {**RUNNING, "restartCount": 1, "lastState": "terminated Unknown 255"},
    ONCE: {
        **RUNNING,
        "phase": "Failed",
        "PodReadyToStartContainers": "False",
        "ContainersReady": "False PodFailed",
        "Ready": "False PodFailed",
        "ready": False,
        "state": "terminated Unknown 255",
    },
}

EVENTS = {
    (VICTIM, "Normal NodeNotReady"),
    (FAR, "Warning NodeNotReady"),
    (ONCE, "Warning NodeNotReady"),
    (EVICTED, "Warning NodeNotReady"),
    (EVICTED, "Normal TaintManagerEviction"),
    (VICTIM, "Normal NodeHasSufficientMemory"),
    (VICTIM, "Normal NodeHasNoDiskPressure"),
    (VICTIM, "Normal NodeHasSufficientPID"),
    (VICTIM, "Normal NodeReady"),
}
REBOOT_EVENTS = {
    (VICTIM, "Normal Starting"),
    (VICTIM, "Warning Rebooted"),
    (FAR, "Normal SandboxChanged"),
    (FAR, "Normal Started"),
}


def open_outcome(fault: Fault, route: Route) -> str:
    """Return what happens on an open connection, or on a new one while the victim seems Ready."""
    nodes = {route.node_of_client, route.way, route.node_of_target}
    if fault is Fault.CUT_FROM_CONTROL_PLANE:
        return SILENT if route.needs_control_plane and VICTIM in nodes else ANSWERED
    if VICTIM not in nodes:
        return ANSWERED
    stays_on_victim = route.client == route.target == FAR and route.way != HEALTHY
    return ANSWERED if stays_on_victim else SILENT


def late_outcome(fault: Fault, route: Route) -> str:
    """Return what happens on a new connection once the Service FAR has no ready endpoint.

    The victim has not heard of that, so it still leads to the pod.
    """
    balancer = route.node_of_client if route.way == "ClusterIP" else route.way
    reaches_balancer = route.client != FAR or fault is Fault.CUT_FROM_CONTROL_PLANE
    if route.target == FAR and balancer == HEALTHY and reaches_balancer:
        return REFUSED
    return open_outcome(fault, route)


def outcome_after_reboot(route: Route) -> str:
    """Return what happens on an old connection. The victim has its old address, but not its pod."""
    if route.way == VICTIM:
        return RESET
    return SILENT if route.target == FAR else ANSWERED


def routes_during(fault: Fault, checks: Mapping[Route, object]) -> list[Route]:
    """Return the routes whose client runs."""
    is_down = fault in (Fault.STOP, Fault.PAUSE)
    return [route for route in checks if not (is_down and route.client == FAR)]


def wait_for_state(cluster: TwoNodes, expected: Mapping[str, object]) -> None:
    def differences() -> dict[str, object]:
        state = workload.state(cluster)
        return {key: value for key, value in state.items() if value != expected[key]}

    until(differences, {}, what=f"{expected}, but these differ")


def wait_until_all_answer(checks: Mapping[Route, clients.Check]) -> None:
    expected = dict.fromkeys(checks, ANSWERED)
    until(lambda: clients.surprises(checks, expected), {})


def fail_and_heal(cluster: TwoNodes, fault: Fault) -> None:
    workload.create_pod(cluster, EVICTED)
    wait_for_state(cluster, BEFORE)
    with clients.connect(cluster) as client:
        new = client.checks
        wait_until_all_answer(new)
        old = client.open_connections()
        cluster.cause(fault)

        early = {route: open_outcome(fault, route) for route in routes_during(fault, new)}
        assert clients.surprises(new, early) == {}
        on_old = {route: early[route] for route in routes_during(fault, old)}
        assert clients.surprises(old, on_old) == {}

        wait_for_state(cluster, DURING)
        late = {route: late_outcome(fault, route) for route in early}
        until(lambda: clients.surprises(new, late), {})

        if fault is Fault.STOP:
            cluster.machine.kubectl("taint", "node", VICTIM, f"{OUT_OF_SERVICE}=off:NoExecute")
            wait_for_state(cluster, WHILE_OUT_OF_SERVICE)
            cluster.machine.kubectl("taint", "node", VICTIM, f"{OUT_OF_SERVICE}-")
        cluster.heal()
        if fault is Fault.STOP:
            wait_for_state(cluster, REBOOTED)
            after_reboot = {route: outcome_after_reboot(route) for route in on_old}
            assert clients.surprises(old, after_reboot) == {}
        else:
            wait_for_state(cluster, HEALED)
            assert clients.surprises(old, dict.fromkeys(old, ANSWERED)) == {}
    with clients.connect(cluster) as client:
        wait_until_all_answer(client.checks)


def check_fault(cluster: TwoNodes, fault: Fault) -> None:
    """Cause a fault and heal it, and check the traces that it leaves."""
    boot_id = workload.boot_id(cluster)
    counts_before = workload.event_counts(cluster)

    def new_events() -> set[tuple[str, str]]:
        counts = workload.event_counts(cluster)
        return {event for event, count in counts.items() if count > counts_before.get(event, 0)}

    fail_and_heal(cluster, fault)

    if fault is Fault.STOP:
        until(lambda: (EVENTS | REBOOT_EVENTS) - new_events(), set())
        assert workload.boot_id(cluster) != boot_id
        assert workload.starts(cluster) == ["disk", "disk", "memory", "tmp"]
    else:
        until(lambda: EVENTS - new_events(), set())
        assert workload.boot_id(cluster) == boot_id
        assert workload.starts(cluster) == ["disk", "memory", "tmp"]


def check_all_faults(cluster: TwoNodes) -> None:
    workload.create_services(cluster)
    for name in (NEAR, FAR, ONCE):
        workload.create_pod(cluster, name)
    wait_for_state(cluster, HEALED)
    cluster.machine.kubectl("wait", f"pod/{NEAR}", "--for=condition=Ready", "--timeout=100s")
    for fault in (Fault.CUT_FROM_CONTROL_PLANE, Fault.ISOLATE, Fault.PAUSE, Fault.STOP):
        try:
            check_fault(cluster, fault)
        except AssertionError as error:
            error.add_note(f"on {cluster.machine.name}, with `pybernetes node {fault}`")
            raise


def test_each_fault_gives_the_same_states_and_client_errors() -> None:
    clusters = [ReferenceNodes(), OurNodes()]
    with (
        TemporaryDirectory(dir="/tmp") as name,  # tmp_path is too long for the kubelet's sockets
        sides.running(Path(name), *clusters, images=[workload.image()]),
        ThreadPoolExecutor() as pool,
    ):
        for run in [pool.submit(check_all_faults, cluster) for cluster in clusters]:
            run.result()
