"""Parses kind's cluster config (kind.x-k8s.io/v1alpha4), for `pybernetes kind create cluster`.

The classes mirror the file. The functions derive each node's name, labels and taints from it. An
`index` is a node's position in `Cluster.nodes`.
"""

import ipaddress
import os
import re
from collections import Counter
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct

from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError
from pybernetes.component import yaml_text
from pybernetes.machinery import names
from pybernetes.machinery.json_values import without_nulls
from pybernetes.rules.host_ports import ANY_IP

from . import containerd, kubeadm

CONTROL_PLANE = "control-plane"
CONTROL_PLANE_TAINT = f"node-role.kubernetes.io/{CONTROL_PLANE}:NoSchedule"
NODE_NAME_MAX = 63
"""The limit of the label kubernetes.io/hostname, in kind too."""

_VALID_NAME = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
_DOCUMENT_SEPARATOR = re.compile(r"^---\s*$", re.MULTILINE)


class _Strict(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename="camel"):
    """Refuses unknown fields, as kind does."""


class PortMapping(_Strict, frozen=True, kw_only=True):
    """Maps a port of the host to a port of a node."""

    container_port: Annotated[int, Meta(ge=1, le=65535)]
    host_port: Annotated[int, Meta(ge=-1, le=65535)] = 0
    """0 or -1: a free port."""
    listen_address: str = ""
    protocol: Literal["TCP", "UDP", "SCTP", "tcp", "udp", "sctp"] = "TCP"

    @property
    def address(self) -> str:
        """The effective listen address."""
        return self.listen_address if _is_ipv4(self.listen_address) else LOOPBACK


class Mount(_Strict, frozen=True, kw_only=True):
    """A file or directory of the host in a node."""

    host_path: Annotated[str, Meta(pattern="^[^:\\x00]+$")]
    container_path: Annotated[str, Meta(pattern="^/[^:\\x00]*$")]
    read_only: bool = False
    selinux_relabel: bool = False
    propagation: Literal["", "None", "HostToContainer", "Bidirectional"] = ""

    @property
    def flag(self) -> str:
        """The value for the node agent's --extra-mounts: HOST_PATH:CONTAINER_PATH[:ro]."""
        paths = f"{os.path.abspath(self.host_path)}:{self.container_path}"
        return f"{paths}:ro" if self.read_only else paths


class JsonPatch(_Strict, frozen=True, kw_only=True):
    """A JSON 6902 patch for a kubeadm document. It applies whatever its `version` is."""

    group: str = ""
    version: str = ""
    kind: str
    name: str = ""
    patch: str


class Node(_Strict, frozen=True, kw_only=True):
    """One node."""

    role: Literal["control-plane", "worker"] = "control-plane"
    image: str = ""
    labels: dict[str, str | bool | int] = {}
    extra_mounts: tuple[Mount, ...] = ()
    extra_port_mappings: tuple[PortMapping, ...] = ()
    kubeadm_config_patches: tuple[str, ...] = ()
    json_patches: tuple[JsonPatch, ...] = msgspec.field(
        default=(), name="kubeadmConfigPatchesJSON6902"
    )


class Networking(_Strict, frozen=True, kw_only=True):
    """Addresses and ports of the cluster."""

    ip_family: str = "ipv4"
    api_server_port: Annotated[int, Meta(ge=-1, le=65535)] = 0
    api_server_address: str = LOOPBACK
    pod_subnet: str = ""
    service_subnet: str = ""
    disable_default_cni: bool = msgspec.field(default=False, name="disableDefaultCNI")
    kube_proxy_mode: str = ""
    dns_search: tuple[str, ...] | None = None


class Cluster(_Strict, frozen=True, kw_only=True):
    """The whole file."""

    kind: Literal["Cluster"]
    api_version: Literal["kind.x-k8s.io/v1alpha4"]
    name: str = ""
    nodes: tuple[Node, ...] = ()
    networking: Networking = Networking()
    feature_gates: dict[str, Any] = {}
    runtime_config: dict[str, Any] = {}
    kubeadm_config_patches: tuple[str, ...] = ()
    json_patches: tuple[JsonPatch, ...] = msgspec.field(
        default=(), name="kubeadmConfigPatchesJSON6902"
    )
    containerd_config_patches: tuple[str, ...] = ()
    containerd_json_patches: tuple[Any, ...] = msgspec.field(
        default=(), name="containerdConfigPatchesJSON6902"
    )


DEFAULT = Cluster(kind="Cluster", api_version="kind.x-k8s.io/v1alpha4", nodes=(Node(),))


def parse(text: bytes) -> Cluster:
    """Parse a config file. Raises ValueError with the field path."""
    cluster = msgspec.convert(without_nulls(yaml_text.parse(text)), Cluster)
    cluster = msgspec.structs.replace(cluster, nodes=cluster.nodes or DEFAULT.nodes)
    if all(node.role != CONTROL_PLANE for node in cluster.nodes):
        raise ValueError("must have at least one control-plane node")
    try:
        containerd.parse(cluster.containerd_config_patches)
    except ValueError as error:
        raise ValueError(f"containerdConfigPatches: {error}") from error
    for index in range(len(cluster.nodes)):
        for key, value in labels(cluster, index).items():
            if problems := (*names.qualified_name_errors(key), *names.label_value_errors(value)):
                raise ValueError(f"nodes[{index}].labels: {key}={value}: {'; '.join(problems)}")
    # Subnets that a kubeadm patch sets override those of `networking`.
    values = kubeadm_settings(cluster, api_server_node(cluster)).values
    patched_subnets = {
        key: values[key] for key in ("pod_subnet", "service_subnet") if key in values
    }
    networking = msgspec.structs.replace(cluster.networking, **patched_subnets)
    return msgspec.structs.replace(cluster, networking=networking)


def node_names(cluster_name: str, cluster: Cluster) -> list[str]:
    """Return NAME-control-plane, NAME-worker, NAME-worker2 and so on. Raises ClusterError."""
    if not _VALID_NAME.fullmatch(cluster_name):
        raise ClusterError(
            f"{cluster_name!r} is not a valid cluster name: it must match {_VALID_NAME.pattern}"
        )
    role_counts: Counter[str] = Counter()
    assigned_names = []
    for index, node in enumerate(cluster.nodes):
        role_counts[node.role] += 1
        suffix = role_counts[node.role] if role_counts[node.role] > 1 else ""
        node_name = (
            kubeadm_settings(cluster, index).values.get("name")
            or f"{cluster_name}-{node.role}{suffix}"
        )
        if node_name in assigned_names or not _VALID_NAME.fullmatch(node_name):
            raise ClusterError(
                f"the node name {node_name!r} must be unique and match {_VALID_NAME.pattern}"
            )
        assigned_names.append(node_name)
    longest = max(assigned_names, key=len)
    if len(longest) > NODE_NAME_MAX:
        raise ClusterError(
            f"the cluster name is too long: node {longest} may have {NODE_NAME_MAX} characters"
        )
    return assigned_names


def api_server_node(cluster: Cluster) -> int:
    """Return the index of the first control-plane node."""
    return next(i for i, node in enumerate(cluster.nodes) if node.role == CONTROL_PLANE)


def _parse_patches(cluster: Cluster, node_index: int | None) -> list[kubeadm.Patch]:
    """Parse the patches of a node, or with None those of the cluster. Raises ValueError."""
    owner = cluster if node_index is None else cluster.nodes[node_index]
    prefix = "" if node_index is None else f"nodes[{node_index}]."
    patches: list[kubeadm.Patch] = []
    try:
        for number, text in enumerate(owner.kubeadm_config_patches):
            field = f"kubeadmConfigPatches[{number}]"
            for document in _DOCUMENT_SEPARATOR.split(text):
                patches += kubeadm.merge_patch(document)
        for number, patch in enumerate(owner.json_patches):
            field = f"kubeadmConfigPatchesJSON6902[{number}]"
            patches += kubeadm.json_patch(patch.kind, patch.patch)
    except ValueError as error:
        raise ValueError(f"{prefix}{field}: {error}") from error
    return patches


def kubeadm_settings(cluster: Cluster, index: int) -> kubeadm.Settings:
    """Return the result of a node's kubeadm patches, in kind's order. Raises ValueError.

    As with kubeadm, the other nodes inherit the first control-plane node's KubeletConfiguration.
    """
    init_index = api_server_node(cluster)
    # The first control-plane node would run `kubeadm init`, and all others `kubeadm join`.
    unused_kind = kubeadm.JOIN if index == init_index else kubeadm.INIT
    patches = [
        patch for patch in _parse_patches(cluster, node_index=None) if patch.kind != unused_kind
    ]
    if index == init_index:
        return kubeadm.settings(patches + _parse_patches(cluster, index))
    patches += (
        patch for patch in _parse_patches(cluster, init_index) if patch.kind == kubeadm.KUBELET
    )
    patches += _parse_patches(cluster, index)
    return kubeadm.settings([patch for patch in patches if patch.kind != kubeadm.CLUSTER])


def labels(cluster: Cluster, index: int) -> dict[str, str]:
    """Return the labels of a node: its role, its `labels`, and those in kubeadm patches."""
    node = cluster.nodes[index]
    node_labels = {}
    if node.role == CONTROL_PLANE:
        node_labels[f"node-role.kubernetes.io/{CONTROL_PLANE}"] = ""
    node_labels |= kubeadm_settings(cluster, index).labels
    for key, value in node.labels.items():
        node_labels[key] = str(value).lower() if isinstance(value, bool) else str(value)
    return node_labels


def taints(cluster: Cluster, index: int) -> list[str]:
    """Return the taints of a node. As in kind, a cluster's only node has no control-plane taint."""
    roles = [node.role for node in cluster.nodes]
    node_taints = kubeadm_settings(cluster, index).taints
    if node_taints is None:  # no patch sets them
        node_taints = (
            [CONTROL_PLANE_TAINT] if roles[index] == CONTROL_PLANE and "worker" in roles else []
        )
    if len(roles) > 1:
        return list(node_taints)
    return [taint for taint in node_taints if taint != CONTROL_PLANE_TAINT]


def subnets(networking: Networking, *, is_privileged: bool) -> dict[str, str]:
    """Return the fields of ClusterSpec for the subnets that can be honoured.

    Only root can choose the pod subnet, and only Services get an IPv6 subnet.
    """
    fields = {}
    for cidr in split_cidrs(networking.pod_subnet):
        if is_privileged and (subnet := first_16(cidr)):
            fields["pod_cidr"] = subnet
    for cidr in split_cidrs(networking.service_subnet):
        if ":" in cidr:
            fields["service_cidr_ipv6"] = cidr
        elif subnet := first_16(cidr):
            fields["service_cidr"] = subnet
    return fields


def first_16(cidr: str) -> str:
    """Return the first /16 of an IPv4 range, as a cluster's ranges are /16s; "" if it has none."""
    try:
        return str(next(ipaddress.IPv4Network(cidr, strict=False).subnets(new_prefix=16)))
    except ValueError:
        return ""


def split_cidrs(text: str) -> list[str]:
    """Return the ranges in a podSubnet or a serviceSubnet."""
    return text.replace(",", " ").split()


def api_address(networking: Networking) -> str:
    """Return the one IPv4 address on which the API server listens."""
    address = networking.api_server_address
    return LOOPBACK if address in ("", ANY_IP) or ":" in address else address


def _is_ipv4(address: str) -> bool:
    try:
        ipaddress.IPv4Address(address)
    except ValueError:
        return False
    return True
