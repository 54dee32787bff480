"""Node admission of pods."""

from dataclasses import replace
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.services.nodeagent.core.pods import admission


def pod(phase: str = "Pending", **port: Any) -> Pod:
    ports = [{"containerPort": 80, **port}] if port else []
    tree = {"spec": {"containers": [{"name": "c", "ports": ports}]}, "status": {"phase": phase}}
    return msgspec.convert(tree, Pod)


@pytest.mark.parametrize(
    ("other", "is_refused"),
    [
        (pod(hostPort=81), True),
        (pod(hostPort=81, hostIP="10.0.0.1"), True),
        (pod(hostPort=82), False),
        (pod(hostPort=81, protocol="UDP"), False),
        (pod("Succeeded", hostPort=81), False),
        (pod(), False),
    ],
)
def test_a_port_of_the_node_is_given_once(other: Pod, is_refused: bool) -> None:
    refusal = admission.refusal(pod(hostPort=81), [pod(), other])
    assert (refusal is not None) == is_refused
    if refusal is not None:
        assert refusal.reason == "NodePorts"


HOST = admission.Host(
    allocatable={"cpu": 1000, "memory": 100 << 20, "pods": 2},
)


def asking(cpu: str = "0", **spec: Any) -> Pod:
    container = {"name": "c", "resources": {"requests": {"cpu": cpu}} if cpu != "0" else {}}
    return msgspec.convert({"spec": {"containers": [container], **spec}}, Pod)


def why(pod: Pod, *others: Pod, **host: Any) -> str:
    found = admission.refusal(pod, others, replace(HOST, **host))
    return f"{found.reason}: {found.message}" if found else ""


def test_kernel_settings_are_safe_or_allowed_by_the_node() -> None:
    def setting(name: str, **spec: Any) -> Pod:
        return asking(securityContext={"sysctls": [{"name": name, "value": "1"}]}, **spec)

    assert why(setting("kernel.shm_rmid_forced")) == ""
    assert why(setting("kernel/shm_rmid_forced")) == ""
    unsafe = 'SysctlForbidden: forbidden sysctl: "kernel.msgmax" not allowlisted'
    assert why(setting("kernel.msgmax")) == unsafe
    assert why(setting("kernel.msgmax"), sysctls=("kernel.msg*",)) == ""
    shared = 'forbidden sysctl: "kernel.shm_rmid_forced" not allowed with host ipc enabled'
    assert why(setting("kernel.shm_rmid_forced", hostIPC=True)) == f"SysctlForbidden: {shared}"


def test_a_pod_that_wants_strict_groups_needs_a_node_that_keeps_them() -> None:
    strict = asking(securityContext={"supplementalGroupsPolicy": "Strict"})
    assert why(strict) == ""
    assert why(strict, keeps_strict_groups=False) == (
        "SupplementalGroupsPolicyNotSupported: SupplementalGroupsPolicy=Strict is not supported in"
        " this node"
    )


def test_what_a_node_has_not_left_is_named() -> None:
    assert why(asking("600m"), asking("400m")) == ""
    assert why(asking("601m"), asking("400m")) == (
        "OutOfcpu: Node didn't have enough resource: cpu, requested: 601, used: 400, capacity: 1000"
    )
    assert why(asking(), asking(), asking()).startswith("OutOfpods: ")
    assert why(asking("9"), allocatable=None) == ""


def test_a_node_under_pressure_takes_only_who_cannot_make_it_worse() -> None:
    short, full = frozenset({"MemoryPressure"}), frozenset({"DiskPressure"})
    assert why(asking("1m"), pressures=short) == ""
    text = "Evicted: The node had condition: [MemoryPressure]. "
    assert why(asking(), pressures=short) == text
    tolerant = {"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}
    assert why(asking(tolerations=[tolerant]), pressures=short) == ""
    assert why(asking("1m"), pressures=full).startswith("Evicted: ")
    assert why(asking(priority=2_000_000_000), pressures=full) == ""


def test_pods_of_another_system_are_refused() -> None:
    assert why(asking(os={"name": "linux"}, nodeSelector={"kubernetes.io/os": "linux"})) == ""
    assert why(asking(os={"name": "windows"})).startswith("PodOSNotSupported: ")
    label = asking(nodeSelector={"kubernetes.io/os": "windows"})
    assert why(label).startswith("PodOSSelectorNodeLabelDoesNotMatch: ")
