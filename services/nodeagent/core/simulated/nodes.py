"""The Node object of a simulated node. Pure."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID, uuid5

from pybernetes.api.core_v1 import Node
from pybernetes.machinery import local_volumes, node_agents
from pybernetes.machinery.node_labels import SIMULATED
from pybernetes.machinery.resource import Json

from ..node import report
from ..node.conditions import Health, conditions
from ..node.registration import Registration, taints
from ..node.report import Machine, NodeCapacity
from .behaviour import PREFIX
from .settings import USUAL, Group, Settings

LABEL: Final = SIMULATED
"""Nodes with this label are ours, whoever made them; its value is the name of their group."""
FAILS: Final = f"{PREFIX}fails"
"""Annotation of a node that is to fail: why it says that it is not ready, or UNREACHABLE."""
UNREACHABLE: Final = "Unreachable"
"""Nobody hears of such a node, nor of its pods."""
ZONE: Final = "topology.kubernetes.io/zone"
PORT: Final = 10250
"""Where a node says that it listens, as kubelets do; whoever calls our API server is led to us."""
VOLUMES: Final = "/simulated/local-volumes"
"""Where the directories of claims would be."""
_IDS: Final = UUID("f1d0c0de-0000-4000-8000-000000000000")
"""From which the ids of machines are made: each name has its own, always the same."""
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


class Place(NamedTuple):
    """Where a node is."""

    cidr: str
    ip: str
    agent: str
    """Where we listen, for all nodes."""


def is_unreachable(node: Node) -> bool:
    """Whether nobody is to hear of a node."""
    return node.metadata.annotations.get(FAILS) == UNREACHABLE


def name_of(group: Group, index: int) -> str:
    """Return the name of the `index`th node of a group, which counts from 1."""
    return f"{group.name}-{index}"


def new(group: Group, index: int, place: Place, now: datetime) -> Json:
    """Return the Node to create: with its status, so that nothing needs to be written after it."""
    name = name_of(group, index)
    zone = {ZONE: group.zones[(index - 1) % len(group.zones)]} if group.zones else {}
    registration = Registration(
        name=name,
        architecture=_MACHINE.architecture,
        pod_cidr=place.cidr,
        provider_id=f"{_PROVIDER}{name}",
        labels={LABEL: group.name, **zone, **group.labels},
        taints=taints(group.taints),
        annotations=_annotations(place),
    )
    said, judged = _status(Node(), name, group.room, place, now)
    return {**registration.tree(), "status": {**said, "conditions": judged}}


def is_surplus(node: Node, settings: Settings) -> bool:
    """Whether we made a node that is wanted no more."""
    name = node.metadata.name
    prefix, _, index = name.rpartition("-")
    if node.spec.provider_id != f"{_PROVIDER}{name}" or not index.isdecimal():
        return False
    group = settings.group(prefix)
    return group is None or int(index) > (group.count or 0)


def corrections(
    node: Node, settings: Settings, place: Place, now: datetime
) -> Iterator[tuple[str, Json]]:
    """Yield what makes a Node right, as patches of its subresources."""
    wanted = _annotations(place)
    if not wanted.items() <= node.metadata.annotations.items():
        yield "", {"metadata": {"annotations": wanted}}
    if not node.spec.pod_cidr:
        yield "", {"spec": {"podCIDR": place.cidr, "podCIDRs": [place.cidr]}}
    group = settings.group(node.metadata.labels.get(LABEL, ""))
    room = group.room if group else node.status.capacity or USUAL
    said, judged = _status(node, node.metadata.name, room, place, now)
    if report.needs_report(node, said, judged, now, now):
        yield "status", report.patch(node, said, judged)


def _annotations(place: Place) -> dict[str, str]:
    return {node_agents.ADDRESS: place.agent, local_volumes.ROOT: VOLUMES}


def _status(
    node: Node, name: str, room: Mapping[str, str], place: Place, now: datetime
) -> tuple[Json, list[Json]]:
    id = str(uuid5(_IDS, name))
    said = report.status(
        replace(_MACHINE, machine_id=id, system_uuid=id, boot_id=id),
        report.with_extended(NodeCapacity(room, room), node),
        node_name=name,
        node_ip=place.ip,
        port=PORT,
        runtime_version="simulated://1",
    )
    fault = node.metadata.annotations.get(FAILS)
    return said, conditions(Health(faults=(fault,) if fault else ()), node, now)
