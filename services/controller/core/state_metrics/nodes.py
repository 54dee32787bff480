"""The kube_node_* metric families, as kube-state-metrics exposes them."""

from collections.abc import Mapping
from typing import Final

from pybernetes.api.core_v1 import Node

from . import samples
from .exposition import Family, Samples, Table

_ROLE_PREFIX: Final = "node-role.kubernetes.io/"


def _info(node: Node) -> Samples:
    system = node.status.node_info
    addresses = {address.type: address.address for address in node.status.addresses}
    values = (
        system.kernel_version,
        system.os_image,
        system.container_runtime_version,
        system.kubelet_version,
        "deprecated",  # kubeproxy_version, which Nodes no longer report
        node.spec.provider_id,
        node.spec.pod_cidr,
        system.system_uuid,
        addresses.get("InternalIP", ""),
    )
    return {values: 1}


def _roles(node: Node) -> Samples:
    keys = (key for key in node.metadata.labels if key.startswith(_ROLE_PREFIX))
    return {(key.removeprefix(_ROLE_PREFIX),): 1 for key in keys}


def _conditions(node: Node) -> Samples:
    """Return three samples for each condition, one per status. The current status has value 1."""
    return {
        labels: value
        for condition in node.status.conditions
        for labels, value in samples.statuses(condition, condition.type).items()
    }


def _resources(amounts: Mapping[str, str]) -> Samples:
    return {(resource, unit): amount for resource, unit, amount in samples.resources(amounts)}


NODES: Final = Table[Node](
    kind=Node,
    name_label="node",
    families=(
        Family(
            "kube_node_info",
            "The node's versions and addresses.",
            labels=(
                "kernel_version",
                "os_image",
                "container_runtime_version",
                "kubelet_version",
                "kubeproxy_version",
                "provider_id",
                "pod_cidr",
                "system_uuid",
                "internal_ip",
            ),
            samples=_info,
        ),
        Family("kube_node_role", "The node's roles.", labels=("role",), samples=_roles),
        Family(
            "kube_node_spec_taint",
            "The node's taints.",
            labels=("key", "value", "effect"),
            samples=lambda node: {
                (taint.key, taint.value, taint.effect): 1 for taint in node.spec.taints
            },
        ),
        samples.number(
            "kube_node_spec_unschedulable",
            "1 if the node is cordoned.",
            lambda node: int(node.spec.unschedulable),
        ),
        Family(
            "kube_node_status_condition",
            "1 for the status of each of the node's conditions.",
            labels=("condition", "status"),
            samples=_conditions,
        ),
        Family(
            "kube_node_status_allocatable",
            "The node's resources that pods can request.",
            labels=("resource", "unit"),
            samples=lambda node: _resources(node.status.allocatable),
        ),
        Family(
            "kube_node_status_capacity",
            "The node's total resources.",
            labels=("resource", "unit"),
            samples=lambda node: _resources(node.status.capacity),
        ),
    ),
)
