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
from pybernetes.machinery import quantity
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.platforms import go_architecture
from pybernetes.machinery.resource import Json

from ..pods.observed import Handler, Image
from ..resources.allocatable import allocatable
from ..resources.pressure import DISK, MEMORY, PIDS
from .conditions import Health, find_condition
from .settings import Settings

VERSION = "v1.36.0"
REPORT_S = 60.0
"""An unchanged status is written anew so often, for its heartbeat times."""
IMAGE_NAMES_MAX: Final = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """What was measured."""

    cpus: int
    memory_kib: int
    disk_bytes: int
    kernel: str
    os_image: str
    machine_id: str
    system_uuid: str
    boot_id: str
    architecture: str
    swap_kib: int = 0
    huge_pages: Mapping[int, int] = field(default_factory=dict)
    """How many there are, by their size in KiB."""


class Memory(NamedTuple):
    """What /proc/meminfo says of the machine's memory."""

    total_kib: int
    available_kib: int
    swap_kib: int = 0


class NodeCapacity(NamedTuple):
    """What a node has, and what of it pods may take, by resource."""

    capacity: Mapping[str, str]
    allocatable: Mapping[str, str]


def memory_of(meminfo: str) -> Memory:
    """Read a /proc/meminfo; all is available where the kernel does not say how much is."""
    kib = {line.partition(":")[0]: int(line.split()[1]) for line in meminfo.splitlines()}
    available = kib.get("MemAvailable", kib["MemTotal"])
    return Memory(kib["MemTotal"], available, kib.get("SwapTotal", 0))


def room_of(machine: Machine, settings: Settings) -> NodeCapacity:
    """Return what the machine has, and what of it pods may take."""
    capacity = {
        "cpu": str(machine.cpus),
        "memory": f"{machine.memory_kib}Ki",
        "ephemeral-storage": f"{machine.disk_bytes // 1024}Ki",
        "pods": str(settings.max_pods),
        **{
            f"hugepages-{quantity.canonical(f'{size_kib}Ki')}": f"{size_kib * count}Ki"
            for size_kib, count in machine.huge_pages.items()
        },
    }
    return NodeCapacity(capacity, allocatable(capacity, settings))


def health_of(under: Container[str], faults: Iterable[str] = ()) -> Health:
    """Return how the node is when it is under this pressure."""
    return Health(
        memory_pressure=MEMORY in under,
        disk_pressure=DISK in under,
        pid_pressure=PIDS in under,
        faults=tuple(faults),
    )


def with_devices(room: NodeCapacity, counts: Mapping[str, tuple[int, int]]) -> NodeCapacity:
    """Add the resources of device plugins: how many devices there are, and how many are usable."""
    return NodeCapacity(
        {**room.capacity, **{name: str(each[0]) for name, each in counts.items()}},
        {**room.allocatable, **{name: str(each[1]) for name, each in counts.items()}},
    )


def with_extended(room: NodeCapacity, node: Node) -> NodeCapacity:
    """Add what others have said that the node has: pods may take all of that."""
    others = {
        name: amount for name, amount in node.status.capacity.items() if name not in room.capacity
    }
    return NodeCapacity({**room.capacity, **others}, {**room.allocatable, **others})


def images_of(images: Iterable[Image], most: int) -> list[Json]:
    """Return the largest images, as a node lists them: each by its digests first; -1: all."""
    ordered = sorted(images, key=lambda image: (-image.size_bytes, image.id))
    return [
        {
            "names": sorted(image.names, key=lambda name: "@" not in name)[:IMAGE_NAMES_MAX],
            "sizeBytes": image.size_bytes,
        }
        for image in (ordered if most < 0 else ordered[:most])
    ]


def handlers_of(handlers: Iterable[Handler]) -> list[Json]:
    """Return the ways in which pods may be run."""
    return [
        {
            "name": each.name,
            "features": {
                "recursiveReadOnlyMounts": each.recursive_read_only_mounts,
                "userNamespaces": each.user_namespaces,
            },
        }
        for each in handlers
    ]


def status(
    machine: Machine,
    room: NodeCapacity,
    *,
    node_name: str,
    node_ip: str,
    external_ip: str = "",
    port: int,
    runtime_version: str,
) -> Json:
    """Return the status without its conditions, and without what the runtime has and can do."""
    swap = {"swap": {"capacity": machine.swap_kib << 10}} if machine.swap_kib else {}
    return {
        "capacity": dict(room.capacity),
        "allocatable": dict(room.allocatable),
        "addresses": [
            {"type": "InternalIP", "address": node_ip},
            *([{"type": "ExternalIP", "address": external_ip}] if external_ip else []),
            {"type": "Hostname", "address": node_name},
        ],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        "nodeInfo": {
            "machineID": machine.machine_id,
            "systemUUID": machine.system_uuid,
            "bootID": machine.boot_id,
            "kernelVersion": machine.kernel,
            "osImage": machine.os_image,
            "containerRuntimeVersion": runtime_version,
            "kubeletVersion": VERSION,
            "kubeProxyVersion": "",
            "operatingSystem": "linux",
            "architecture": go_architecture(machine.architecture),
            **swap,
        },
    }


def needs_report(
    node: Node,
    wanted: Json,
    judged: Sequence[Json],
    reported_at: datetime | None,
    now: datetime,
) -> bool:
    """Whether the status in the API differs from ours, or its heartbeat is old."""
    if reported_at is None or (now - reported_at).total_seconds() >= REPORT_S:
        return True
    for each in judged:
        there = find_condition(node, each["type"])
        if there is None or (there.status, there.reason, there.message) != (
            each["status"],
            each["reason"],
            each["message"],
        ):
            return True
    ours = msgspec.convert(wanted, NodeStatus)
    if "addresses" in wanted and node.status.addresses != ours.addresses:
        return True
    return _comparable(node.status) != _comparable(ours)


def patch(node: Node, wanted: Json, judged: Sequence[Json]) -> Json:
    """Return what turns the Node's status into ours, as a strategic merge patch."""
    gone = {name: None for name in node.status.allocatable if name not in wanted["allocatable"]}
    status = {**wanted, "allocatable": {**wanted["allocatable"], **gone}, "conditions": judged}
    return {"metadata": {"uid": node.metadata.uid}, "status": status}


def _comparable(said: NodeStatus) -> tuple[object, ...]:
    """Return what is ours of a status; the API server may spell quantities otherwise than we do."""
    return (
        _amounts(said.capacity),
        _amounts(said.allocatable),
        said.daemon_endpoints,
        said.node_info,
        said.images,
        said.runtime_handlers,
        said.features,
        said.volumes_in_use,
    )


def _amounts(room: Mapping[str, str]) -> dict[str, Decimal]:
    return {name: quantity.parse(amount) for name, amount in room.items()}
