"""Node status: capacity, addresses, versions and images. Pure.

Source: kubelet, pkg/kubelet/nodestatus/setters.go.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import field
from datetime import datetime
from decimal import Decimal
from typing import Final, NamedTuple

import msgspec

from pybernetes.api.core_v1 import Node, NodeStatus
from pybernetes.formats.platforms import go_architecture
from pybernetes.machinery import quantity
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..pods.observed import Handler, Image
from ..resources.allocatable import allocatable
from ..resources.pressure import DISK, MEMORY, PIDS
from .conditions import Health, find_condition
from .features import node_features
from .settings import Settings

REPORT_INTERVAL_S = 60.0
"""An unchanged status is rewritten at this interval to refresh its heartbeat times."""
IMAGE_NAMES_MAX: Final = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """Hardware and operating system facts of the host, with the CPU and memory of the node."""

    cpus: float
    memory_kib: int
    disk_bytes: int
    kernel: str
    os_image: str
    machine_id: str
    system_uuid: str
    boot_id: str
    architecture: str
    is_in_user_namespace: bool = False
    swap_kib: int = 0
    huge_pages: Mapping[int, int] = field(default_factory=dict)
    """Page counts, keyed by page size in KiB."""


class Memory(NamedTuple):
    """Memory totals from /proc/meminfo."""

    total_kib: int
    available_kib: int
    swap_kib: int = 0


class NodeCapacity(NamedTuple):
    """A node's capacity and allocatable, by resource name."""

    capacity: Mapping[str, str]
    allocatable: Mapping[str, str]


def memory_of(kib: Mapping[str, int]) -> Memory:
    """Summarize /proc/meminfo; without MemAvailable, all memory counts as available."""
    available = kib.get("MemAvailable", kib["MemTotal"])
    return Memory(kib["MemTotal"], available, kib.get("SwapTotal", 0))


def capacity_of(machine: Machine, settings: Settings, release: Release = DEFAULT) -> NodeCapacity:
    """Compute the node's capacity and allocatable."""
    if release.predates("1.37"):  # such a release reports whole KiB
        disk = f"{machine.disk_bytes // 1024}Ki"
    else:
        disk = quantity.canonical(machine.disk_bytes)
    capacity = {
        "cpu": quantity.canonical(machine.cpus),
        "memory": f"{machine.memory_kib}Ki",
        "ephemeral-storage": disk,
        "pods": str(settings.max_pods),
    }
    for size_kib, count in machine.huge_pages.items():
        page_size = quantity.canonical(f"{size_kib}Ki")
        capacity[f"hugepages-{page_size}"] = f"{size_kib * count}Ki"
    return NodeCapacity(capacity, allocatable(capacity, settings))


def health_of(pressures: Container[str], faults: Iterable[str] = ()) -> Health:
    """Return the node's health, given its active pressure conditions."""
    return Health(
        memory_pressure=MEMORY in pressures,
        disk_pressure=DISK in pressures,
        pid_pressure=PIDS in pressures,
        faults=tuple(faults),
    )


def with_devices(resources: NodeCapacity, counts: Mapping[str, tuple[int, int]]) -> NodeCapacity:
    """Add device plugin resources; `counts` holds (total, healthy) devices per resource."""
    return NodeCapacity(
        {**resources.capacity, **{name: str(total) for name, (total, _) in counts.items()}},
        {**resources.allocatable, **{name: str(healthy) for name, (_, healthy) in counts.items()}},
    )


def with_extended(resources: NodeCapacity, node: Node) -> NodeCapacity:
    """Keep the extended resources advertised on the Node; they are fully allocatable."""
    extended = {
        name: amount
        for name, amount in node.status.capacity.items()
        if name not in resources.capacity
    }
    return NodeCapacity({**resources.capacity, **extended}, {**resources.allocatable, **extended})


def images_of(images: Iterable[Image], limit: int) -> list[Json]:
    """Return the `limit` largest images (-1 for all) for the Node's status."""
    largest_first = sorted(images, key=lambda image: (-image.size_bytes, image.id))
    reported = largest_first if limit < 0 else largest_first[:limit]
    return [
        {
            "names": _digests_first(image.names)[:IMAGE_NAMES_MAX],
            "sizeBytes": image.size_bytes,
        }
        for image in reported
    ]


def _digests_first(names: Sequence[str]) -> list[str]:
    with_digest = [name for name in names if "@" in name]  # such as "nginx@sha256:..."
    with_tag = [name for name in names if "@" not in name]
    return with_digest + with_tag


def handlers_of(handlers: Iterable[Handler]) -> list[Json]:
    """Return `status.runtimeHandlers`."""
    return [
        {
            "name": handler.name,
            "features": {
                "recursiveReadOnlyMounts": handler.recursive_read_only_mounts,
                "userNamespaces": handler.user_namespaces,
            },
        }
        for handler in handlers
    ]


def status(
    machine: Machine,
    resources: NodeCapacity,
    *,
    node_name: str,
    node_ip: str,
    external_ip: str = "",
    port: int,
    runtime_version: str,
    release: Release = DEFAULT,
    streams: bool = True,
) -> Json:
    """Return the Node's status without conditions, images and runtime features.

    `streams` says whether the node serves exec, attach and port-forward.
    """
    optional_node_info: Json = (
        {"swap": {"capacity": machine.swap_kib << 10}} if machine.swap_kib else {}
    )
    if not release.disables("KubeletInUserNamespace"):
        optional_node_info["runningInUserNamespace"] = machine.is_in_user_namespace
    features = node_features(release, streams=streams)
    declared = {} if features is None else {"declaredFeatures": [*features]}
    addresses = [{"type": "InternalIP", "address": node_ip}]
    if external_ip:
        addresses.append({"type": "ExternalIP", "address": external_ip})
    addresses.append({"type": "Hostname", "address": node_name})
    return {
        **declared,
        "capacity": dict(resources.capacity),
        "allocatable": dict(resources.allocatable),
        "addresses": addresses,
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        "nodeInfo": {
            "machineID": machine.machine_id,
            "systemUUID": machine.system_uuid,
            "bootID": machine.boot_id,
            "kernelVersion": machine.kernel,
            "osImage": machine.os_image,
            "containerRuntimeVersion": runtime_version,
            "kubeletVersion": release.git_version,
            "kubeProxyVersion": "",
            "operatingSystem": "linux",
            "architecture": go_architecture(machine.architecture),
            **optional_node_info,
        },
    }


def needs_report(
    node: Node,
    desired: Json,
    conditions: Sequence[Json],
    reported_at: datetime | None,
    now: datetime,
    stored: NodeStatus | None = None,
) -> bool:
    """Return whether the Node's status is out of date, or a heartbeat is due.

    `stored` is what the API server kept when this same `desired` was last written. If given, it is
    compared instead, since an older API server drops some fields and `desired` would never match.
    """
    if reported_at is None or (now - reported_at).total_seconds() >= REPORT_INTERVAL_S:
        return True
    for condition in conditions:
        current = find_condition(node, condition["type"])
        expected = (condition["status"], condition["reason"], condition["message"])
        if current is None or (current.status, current.reason, current.message) != expected:
            return True
    desired_status = stored or msgspec.convert(desired, NodeStatus)
    if "addresses" in desired and node.status.addresses != desired_status.addresses:
        return True
    return _comparable(node.status) != _comparable(desired_status)


def patch(node: Node, desired: Json, conditions: Sequence[Json]) -> Json:
    """Return the strategic merge patch that updates the Node's status."""
    removed = {name: None for name in node.status.allocatable if name not in desired["allocatable"]}
    status_patch = {
        **desired,
        "allocatable": {**desired["allocatable"], **removed},
        "conditions": conditions,
    }
    return {"metadata": {"uid": node.metadata.uid}, "status": status_patch}


def _comparable(node_status: NodeStatus) -> tuple[object, ...]:
    """Return the status fields that the agent owns, with quantities normalized."""
    return (
        _amounts(node_status.capacity),
        _amounts(node_status.allocatable),
        node_status.daemon_endpoints,
        node_status.node_info,
        node_status.images,
        node_status.runtime_handlers,
        node_status.features,
        node_status.declared_features,
        node_status.volumes_in_use,
    )


def _amounts(resources: Mapping[str, str]) -> dict[str, Decimal]:
    return {name: quantity.parse(amount) for name, amount in resources.items()}
