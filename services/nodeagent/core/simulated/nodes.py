"""Builds and repairs the Node objects of simulated nodes. Pure.

The configuration file describes *groups* of identical nodes, which are named `GROUP-INDEX`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID, uuid5

from pybernetes.api.core_v1 import Node
from pybernetes.contracts import local_volumes, node_agents
from pybernetes.machinery import well_known
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json
from pybernetes.rules.node_labels import SIMULATED

from ..node import report
from ..node.conditions import Health, conditions
from ..node.features import node_features
from ..node.registration import Registration, taints
from ..node.report import Machine, NodeCapacity
from .behaviour import PREFIX
from .boots import FIRST_BOOT
from .settings import DEFAULT_CAPACITY, Group, Settings

LABEL: Final = SIMULATED
"""Marks a Node as simulated, regardless of its creator; the value is its group's name."""
FAILS: Final = f"{PREFIX}fails"
"""The annotation that makes a node fail. Its value is the NotReady message, or UNREACHABLE."""
UNREACHABLE: Final = "Unreachable"
"""The FAILS value for a node that sends no heartbeats and no pod status."""
PORT: Final = 10250
"""The advertised kubelet port; the API server connects to the agent's address instead."""
_UUID_NAMESPACE: Final = UUID("f1d0c0de-0000-4000-8000-000000000000")
"""The UUID namespace from which stable machine IDs are derived."""
_PROVIDER: Final = "simulated://"
_MACHINE: Final = Machine(
    cpus=0,
    memory_kib=0,
    disk_bytes=0,
    kernel="6.12.0",
    os_image="Simulated",
    machine_id="",
    system_uuid="",
    boot_id="",
    architecture="x86_64",
)


class NodeAddresses(NamedTuple):
    """The addresses of a simulated node."""

    cidr: str
    """The node's podCIDR."""
    ip: str
    agent: str
    """The listen address of this process, shared by all its nodes."""


def is_unreachable(node: Node) -> bool:
    return node.metadata.annotations.get(FAILS) == UNREACHABLE


def is_known_to_be_silent(node: Node) -> bool:
    """Return whether the control plane has noticed that a node sends no heartbeats."""
    return any(
        condition.type == "Ready" and condition.status == "Unknown"
        for condition in node.status.conditions
    )


def name_of(group: Group, index: int) -> str:
    """Return the name of the `index`th node of a group, which counts from 1."""
    return f"{group.name}-{index}"


def initial_indexes(group: Group) -> range:
    """Return the indexes of a group's `count` nodes, or of an autoscaled group's `min` nodes."""
    return range(1, (group.count or group.min) + 1)


def find_configured(name: str, settings: Settings) -> tuple[Group, int] | None:
    """Return the group and the index of a node, if it is one of the group's initial nodes."""
    _, _, number = name.rpartition("-")
    if not number.isdecimal():
        return None
    index = int(number)
    for group in settings.nodes:
        if name == name_of(group, index) and index in initial_indexes(group):
            return group, index
    return None


def new_node(
    group: Group, index: int, addresses: NodeAddresses, now: datetime, release: Release = DEFAULT
) -> Json:
    """Return the Node to create, including its status, so that one write suffices."""
    name = name_of(group, index)
    tree = autoscaled_node(group, index)
    tree["metadata"]["annotations"] = _annotations(addresses)
    tree["spec"] |= {"podCIDR": addresses.cidr, "podCIDRs": [addresses.cidr]}
    node_status, node_conditions = _status_and_conditions(
        Node(),
        name=name,
        capacity=group.full_capacity,
        addresses=addresses,
        now=now,
        release=release,
        boot=FIRST_BOOT,
    )
    return {**tree, "status": {**node_status, "conditions": node_conditions}}


def autoscaled_node(group: Group, index: int, release: Release = DEFAULT) -> Json:
    """Return a Node as the autoscaler creates it; the agent adds addresses and conditions."""
    name = name_of(group, index)
    zone = {well_known.ZONE: group.zones[(index - 1) % len(group.zones)]} if group.zones else {}
    registration = Registration(
        name=name,
        architecture=_MACHINE.architecture,
        pod_cidr="",
        provider_id=f"{_PROVIDER}{name}",
        labels={LABEL: group.name, **zone, **group.node_labels},
        taints=taints(group.taints),
        annotations={},
    )
    tree = registration.tree()
    capacity = group.full_capacity
    del tree["spec"]["podCIDR"], tree["spec"]["podCIDRs"]
    status: Json = {"capacity": capacity, "allocatable": capacity}
    if features := node_features(release, streams=False):
        status["declaredFeatures"] = [*features]
    return {**tree, "status": status}


def is_surplus(node: Node, settings: Settings) -> bool:
    """Return whether this process created the node and the settings no longer include it."""
    name = node.metadata.name
    group_name, _, index = name.rpartition("-")
    if node.spec.provider_id != f"{_PROVIDER}{name}" or not index.isdecimal():
        return False
    group = settings.group(group_name)
    if group is None:
        return True
    has_fixed_size = group.max is None  # otherwise the autoscaler decides
    return has_fixed_size and int(index) > (group.count or 0)


def repair_patches(
    node: Node,
    settings: Settings,
    addresses: NodeAddresses,
    now: datetime,
    release: Release = DEFAULT,
    boot: str = FIRST_BOOT,
) -> Iterator[tuple[str, Json]]:
    """Yield (subresource, patch) pairs that bring a Node to its desired state."""
    annotations = _annotations(addresses)
    spec_patch = (
        {} if node.spec.pod_cidr else {"podCIDR": addresses.cidr, "podCIDRs": [addresses.cidr]}
    )
    has_annotations = annotations.items() <= node.metadata.annotations.items()
    if spec_patch or not has_annotations:
        yield "", {"metadata": {"annotations": annotations}, "spec": spec_patch}
    group = settings.group(node.metadata.labels.get(LABEL, ""))
    capacity = node.status.capacity or DEFAULT_CAPACITY
    if group:
        capacity = group.full_capacity
    node_status, node_conditions = _status_and_conditions(
        node, node.metadata.name, capacity, addresses, now, release, boot
    )
    # With `reported_at=now`, only a difference causes a write, never the passing of time.
    if report.needs_report(node, node_status, node_conditions, reported_at=now, now=now):
        yield "status", report.patch(node, node_status, node_conditions)


def _annotations(addresses: NodeAddresses) -> dict[str, str]:
    return {node_agents.ADDRESS: addresses.agent, local_volumes.ROOT: local_volumes.SIMULATED_ROOT}


def _status_and_conditions(
    node: Node,
    name: str,
    capacity: Mapping[str, str],
    addresses: NodeAddresses,
    now: datetime,
    release: Release,
    boot: str,
) -> tuple[Json, list[Json]]:
    """Return a node's desired status, and separately its conditions."""
    machine_id = str(uuid5(_UUID_NAMESPACE, name))
    boot_id = machine_id if boot == FIRST_BOOT else boot
    node_status = report.status(
        replace(_MACHINE, machine_id=machine_id, system_uuid=machine_id, boot_id=boot_id),
        # All capacity is allocatable. Extended resources that the Node already has are kept.
        report.with_extended(NodeCapacity(capacity, capacity), node),
        node_name=name,
        node_ip=addresses.ip,
        port=PORT,
        runtime_version="simulated://1",
        release=release,
        streams=False,
    )
    fault = node.metadata.annotations.get(FAILS)
    return node_status, conditions(Health(faults=(fault,) if fault else ()), node, now)
