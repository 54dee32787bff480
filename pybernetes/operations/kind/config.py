"""Parses kind's cluster config (kind.x-k8s.io/v1alpha4), for `pybernetes kind create cluster`.

The classes mirror the file. The functions derive each node's name, labels and taints from it, and
warnings for the settings that we ignore. An `index` is a node's position in `Cluster.nodes`.
"""

import ipaddress
import os
import re
from collections import Counter
from collections.abc import Iterator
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
NODE_IMAGE_PATHS = (
    "/etc/containerd",
    "/etc/kubernetes/manifests",
    "/etc/ssl/certs",
    "/var/lib/containerd",
    "/usr/local/share/ca-certificates",
    "/var/lib/etcd",
    "/var/lib/kubelet/config.json",
    "/var/local-path-provisioner",
)
"""Paths that programs in kind's node image use. Our nodes do not, so a mount gets a warning."""
SERVICE_SUBNET_IPV6 = "fd00:10:96::/112"
"""kind's default."""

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
    api_server_port: int = 0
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

    An IPv4 subnet needs root and must be a /16. Dual stack adds an IPv6 subnet only for Services.
    """
    requested = {"pod_cidr": networking.pod_subnet, "service_cidr": networking.service_subnet}
    fields = {}
    for field, text in requested.items():
        for cidr in _split_cidrs(text):
            if is_privileged and re.fullmatch(r"[0-9.]+/16", cidr):
                fields[field] = cidr
    service_cidrs = _split_cidrs(networking.service_subnet)
    if networking.ip_family == "dual" or len(service_cidrs) > 1:
        ipv6_cidrs = (cidr for cidr in service_cidrs if ":" in cidr)
        fields["service_cidr_ipv6"] = next(ipv6_cidrs, SERVICE_SUBNET_IPV6)
    return fields


def _split_cidrs(text: str) -> list[str]:
    return text.replace(",", " ").split()


def api_address(networking: Networking) -> str:
    """Return the one IPv4 address on which the API server listens."""
    address = networking.api_server_address
    return LOOPBACK if address in ("", ANY_IP) or ":" in address else address


def warnings(cluster: Cluster, *, is_privileged: bool) -> Iterator[str]:
    """Yield a warning for each ignored setting.

    Node images and feature gates are left to `release.choose`, which picks the Kubernetes version.
    """
    for key in cluster.runtime_config:
        yield f"runtimeConfig.{key} is ignored: the set of APIs cannot be changed"
    yield from _patch_warnings(cluster)
    for path in containerd.parse(cluster.containerd_config_patches).ignored:
        yield f"containerdConfigPatches: {path} is ignored: the cluster has no such setting"
    if cluster.containerd_json_patches:
        yield "containerdConfigPatchesJSON6902 is ignored: the cluster has no containerd of its own"
    if sum(node.role == CONTROL_PLANE for node in cluster.nodes) > 1:
        yield "several control-plane nodes share one API server and one store"
    networking_warnings = _networking_warnings(cluster.networking, is_privileged=is_privileged)
    yield from (f"networking.{text}" for text in networking_warnings)
    for index, node in enumerate(cluster.nodes):
        yield from (f"nodes[{index}].{text}" for text in _node_warnings(node))


def _patch_warnings(cluster: Cluster) -> Iterator[str]:
    indices = range(len(cluster.nodes))
    texts = (text for index in indices for text in kubeadm_settings(cluster, index).warnings)
    for text in dict.fromkeys(texts):  # the cluster's patches give each node the same warnings
        yield f"kubeadmConfigPatches: {text}"
    for index in indices:
        if index == api_server_node(cluster):
            continue
        if any(patch.kind == kubeadm.CLUSTER for patch in _parse_patches(cluster, index)):
            text = "is ignored: the control plane runs on the first control-plane node"
            yield f"nodes[{index}].kubeadmConfigPatches: {kubeadm.CLUSTER} {text}"


def _networking_warnings(networking: Networking, *, is_privileged: bool) -> Iterator[str]:
    if networking.ip_family == "dual":
        yield "ipFamily dual only allocates IPv6 Service IPs: pods, nodes and routing are IPv4"
    elif networking.ip_family != "ipv4":
        yield f"ipFamily {networking.ip_family} is ignored: the cluster is IPv4 only"
    if re.match(r"[^,]*:.*,", networking.service_subnet):  # the first of several is IPv6
        yield "serviceSubnet is reordered: IPv4 is always the primary family"
    if networking.api_server_address not in ("", api_address(networking)):
        yield f"apiServerAddress {networking.api_server_address} is ignored: using {LOOPBACK}"
    usable = subnets(networking, is_privileged=is_privileged).values()
    for field, text in (("pod", networking.pod_subnet), ("service", networking.service_subnet)):
        for cidr in _split_cidrs(text):
            if cidr not in usable:
                yield f"{field}Subnet {cidr} is ignored: it needs root, and must be an IPv4 /16"
    if networking.disable_default_cni:
        yield "disableDefaultCNI is ignored: the pod network is built in"
    if networking.kube_proxy_mode:
        yield f"kubeProxyMode {networking.kube_proxy_mode} is ignored: the proxy has one mode"
    if networking.dns_search is not None:
        yield "dnsSearch is ignored: nodes use the host's resolv.conf"


def _node_warnings(node: Node) -> Iterator[str]:
    for index, mount in enumerate(node.extra_mounts):
        field = f"extraMounts[{index}]"
        if f"{mount.container_path}/".startswith(tuple(f"{path}/" for path in NODE_IMAGE_PATHS)):
            yield f"{field} is only for volumes: the node does not use {mount.container_path}"
        if mount.selinux_relabel:
            yield f"{field}.selinuxRelabel is ignored: the files keep their labels"
    for index, mapping in enumerate(node.extra_port_mappings):
        field = f"extraPortMappings[{index}]"
        if mapping.protocol.upper() == "SCTP":
            yield f"{field} is ignored: SCTP is not supported"
        elif mapping.listen_address not in ("", mapping.address):
            yield f"{field}.listenAddress {mapping.listen_address} is ignored: using {LOOPBACK}"


def _is_ipv4(address: str) -> bool:
    try:
        ipaddress.IPv4Address(address)
    except ValueError:
        return False
    return True
