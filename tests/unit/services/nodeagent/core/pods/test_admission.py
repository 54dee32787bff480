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
    ("other", "is_rejected"),
    [
        (pod(hostPort=81), True),
        (pod(hostPort=81, hostIP="10.0.0.1"), True),
        (pod(hostPort=82), False),
        (pod(hostPort=81, protocol="UDP"), False),
        (pod("Succeeded", hostPort=81), False),
        (pod(), False),
    ],
)
def test_conflicting_host_port_is_rejected(other: Pod, is_rejected: bool) -> None:
    refusal = admission.refusal(pod(hostPort=81), [pod(), other])
    assert (refusal is not None) == is_rejected
    if refusal is not None:
        assert refusal.reason == "NodePorts"


HOST = admission.Host(
    allocatable={"cpu": 1000, "memory": 100 << 20, "pods": 2},
)


def requesting(cpu: str = "0", **spec: Any) -> Pod:
    container = {"name": "c", "resources": {"requests": {"cpu": cpu}} if cpu != "0" else {}}
    return msgspec.convert({"spec": {"containers": [container], **spec}}, Pod)


def rejection(pod: Pod, *others: Pod, **host: Any) -> str:
    result = admission.refusal(pod, others, replace(HOST, **host))
    return f"{result.reason}: {result.message}" if result else ""


def test_unsafe_sysctls_must_be_allowed_by_the_node() -> None:
    def setting(name: str, **spec: Any) -> Pod:
        return requesting(securityContext={"sysctls": [{"name": name, "value": "1"}]}, **spec)

    assert rejection(setting("kernel.shm_rmid_forced")) == ""
    assert rejection(setting("kernel/shm_rmid_forced")) == ""
    unsafe = 'SysctlForbidden: forbidden sysctl: "kernel.msgmax" not allowlisted'
    assert rejection(setting("kernel.msgmax")) == unsafe
    assert rejection(setting("kernel.msgmax"), sysctls=("kernel.msg*",)) == ""
    shared = 'forbidden sysctl: "kernel.shm_rmid_forced" not allowed with host ipc enabled'
    assert (
        rejection(setting("kernel.shm_rmid_forced", hostIPC=True)) == f"SysctlForbidden: {shared}"
    )


def test_strict_supplemental_groups_policy_needs_runtime_support() -> None:
    strict = requesting(securityContext={"supplementalGroupsPolicy": "Strict"})
    assert rejection(strict) == ""
    assert rejection(strict, supports_strict_groups=False) == (
        "SupplementalGroupsPolicyNotSupported: SupplementalGroupsPolicy=Strict is not supported in"
        " this node"
    )


def test_rejection_names_the_insufficient_resource() -> None:
    assert rejection(requesting("600m"), requesting("400m")) == ""
    assert rejection(requesting("601m"), requesting("400m")) == (
        "OutOfcpu: Node didn't have enough resource: cpu, requested: 601, used: 400, capacity: 1000"
    )
    assert rejection(requesting(), requesting(), requesting()).startswith("OutOfpods: ")
    assert rejection(requesting("9"), allocatable=None) == ""


def test_node_pressure_rejects_pods_by_qos_class_and_priority() -> None:
    memory_pressure = frozenset({"MemoryPressure"})
    disk_pressure = frozenset({"DiskPressure"})
    assert rejection(requesting("1m"), pressures=memory_pressure) == ""
    text = "Evicted: The node had condition: [MemoryPressure]. "
    assert rejection(requesting(), pressures=memory_pressure) == text
    tolerant = {"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}
    assert rejection(requesting(tolerations=[tolerant]), pressures=memory_pressure) == ""
    assert rejection(requesting("1m"), pressures=disk_pressure).startswith("Evicted: ")
    assert rejection(requesting(priority=2_000_000_000), pressures=disk_pressure) == ""


def test_pod_for_another_operating_system_is_rejected() -> None:
    assert (
        rejection(requesting(os={"name": "linux"}, nodeSelector={"kubernetes.io/os": "linux"}))
        == ""
    )
    assert rejection(requesting(os={"name": "windows"})).startswith("PodOSNotSupported: ")
    label = requesting(nodeSelector={"kubernetes.io/os": "windows"})
    assert rejection(label).startswith("PodOSSelectorNodeLabelDoesNotMatch: ")


def test_a_critical_pod_is_admitted_on_a_full_node_unless_it_could_never_fit() -> None:
    others = (requesting("600m"), requesting("400m"))
    priority = 2_000_001_000
    assert rejection(requesting("500m", priority=priority), *others) == ""
    assert rejection(requesting("2", priority=priority), *others).startswith("OutOfcpu")
