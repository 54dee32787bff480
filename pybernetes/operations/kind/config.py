"""kind's cluster config (kind.x-k8s.io/v1alpha4): supported settings, and warnings for the rest."""

import ipaddress
import os
import re
from collections import Counter
from collections.abc import Iterator
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct

from pybernetes.cluster.spec import LOOPBACK, ClusterError
from pybernetes.component import yaml_text
from pybernetes.machinery import names
from pybernetes.machinery.json_values import without_nulls
from pybernetes.rules.host_ports import ANY_IP

from . import kubeadm

CONTROL_PLANE = "control-plane"
TAINT = f"node-role.kubernetes.io/{CONTROL_PLANE}:NoSchedule"
NODE_NAME_MAX = 63
"""The limit of the label kubernetes.io/hostname, in kind too."""
NODE_FILES = (
    *("/etc/containerd", "/etc/kubernetes/manifests", "/etc/ssl/certs", "/var/lib/containerd"),
    *("/usr/local/share/ca-certificates", "/var/lib/etcd", "/var/lib/kubelet/config.json"),
    "/var/local-path-provisioner",
)
"""Paths that configs mount for the programs of kind's node image."""

_NAME = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
_SEPARATOR = re.compile(r"^---\s*$", re.MULTILINE)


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
        """The value for the node agent's --extra-mounts."""
        return f"{os.path.abspath(self.host_path)}:{self.container_path}{':ro' * self.read_only}"


class Node(_Strict, frozen=True, kw_only=True):
    """One node."""

    role: Literal["control-plane", "worker"] = "control-plane"
    image: str = ""
    labels: dict[str, str | bool | int] = {}
    extra_mounts: tuple[Mount, ...] = ()
    extra_port_mappings: tuple[PortMapping, ...] = ()
    kubeadm_config_patches: tuple[str, ...] = ()
    json_patches: tuple[Any, ...] = msgspec.field(default=(), name="kubeadmConfigPatchesJSON6902")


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
    json_patches: tuple[Any, ...] = msgspec.field(default=(), name="kubeadmConfigPatchesJSON6902")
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
    for field, patch, _ in _patch_texts(cluster):
        try:
            kubeadm.parse(patch)
        except ValueError as error:
            raise ValueError(f"{field}: {error}") from error
    for index in range(len(cluster.nodes)):
        for key, value in labels(cluster, index).items():
            if problems := (*names.qualified_name(key), *names.label_value(value)):
                raise ValueError(f"nodes[{index}].labels: {key}={value}: {'; '.join(problems)}")
    return cluster


def node_names(name: str, cluster: Cluster) -> list[str]:
    """Return NAME-control-plane, NAME-worker, NAME-worker2 and so on. Raises ClusterError."""
    if not _NAME.fullmatch(name):
        raise ClusterError(f"{name!r} is not a valid cluster name: it must match {_NAME.pattern}")
    role_counts: Counter[str] = Counter()
    names = []
    for node in cluster.nodes:
        role_counts[node.role] += 1
        names.append(
            f"{name}-{node.role}{role_counts[node.role] if role_counts[node.role] > 1 else ''}"
        )
    if len(longest := max(names, key=len)) > NODE_NAME_MAX:
        raise ClusterError(
            f"the cluster name is too long: node {longest} may have {NODE_NAME_MAX} characters"
        )
    return names


def api_server_node(cluster: Cluster) -> int:
    """Return the index of the first control-plane node."""
    return next(i for i, node in enumerate(cluster.nodes) if node.role == CONTROL_PLANE)


def _patch_texts(cluster: Cluster) -> Iterator[tuple[str, str, int | None]]:
    """Yield each kubeadm patch's field, text and node. The cluster's come first, as in kind."""
    for index in (None, *range(len(cluster.nodes))):
        prefix, owner = (
            ("", cluster) if index is None else (f"nodes[{index}].", cluster.nodes[index])
        )
        for number, text in enumerate(owner.kubeadm_config_patches):
            for document in _SEPARATOR.split(text):
                yield f"{prefix}kubeadmConfigPatches[{number}]", document, index


def patches(cluster: Cluster, index: int) -> Iterator[kubeadm.Patch]:
    """Yield the kubeadm patches that apply to a node."""
    unused = "JoinConfiguration" if index == api_server_node(cluster) else "InitConfiguration"
    for _, text, node in _patch_texts(cluster):
        patch = kubeadm.parse(text)
        if node == index or (node is None and patch.kind != unused):
            yield patch


def labels(cluster: Cluster, index: int) -> dict[str, str]:
    """Return the labels of a node: its role, its `labels`, and those in kubeadm patches."""
    node = cluster.nodes[index]
    node_labels = (
        {f"node-role.kubernetes.io/{CONTROL_PLANE}": ""} if node.role == CONTROL_PLANE else {}
    )
    for patch in patches(cluster, index):
        node_labels |= patch.labels
    for key, value in node.labels.items():
        node_labels[key] = str(value).lower() if isinstance(value, bool) else str(value)
    return node_labels


def taints(cluster: Cluster, index: int) -> list[str]:
    """Return the taints of a node. As in kind, a cluster's only node takes pods."""
    roles = [node.role for node in cluster.nodes]
    chosen = [TAINT] if roles[index] == CONTROL_PLANE and "worker" in roles else []
    for patch in patches(cluster, index):
        chosen = chosen if patch.taints is None else patch.taints
    return [each for each in chosen if each != TAINT or len(roles) > 1]


def subnets(networking: Networking, *, is_privileged: bool) -> dict[str, str]:
    """Return the fields of ClusterSpec for the subnets that can be honoured."""
    requested = {"pod_cidr": networking.pod_subnet, "service_cidr": networking.service_subnet}
    usable = {key: cidr for key, cidr in requested.items() if re.fullmatch(r"[0-9.]+/16", cidr)}
    return usable if is_privileged else {}


def api_address(networking: Networking) -> str:
    """Return the one IPv4 address on which the API server listens."""
    address = networking.api_server_address
    return LOOPBACK if address in ("", ANY_IP) or ":" in address else address


def warnings(cluster: Cluster, *, is_privileged: bool) -> Iterator[str]:
    """Yield a warning for each ignored setting, except for those of `release.choose`."""
    for key in cluster.runtime_config:
        yield f"runtimeConfig.{key} is ignored: the set of APIs cannot be changed"
    yield from _patch_warnings(cluster)
    for field, items, program in (
        ("kubeadmConfigPatchesJSON6902", cluster.json_patches, "kubeadm"),
        ("containerdConfigPatches", cluster.containerd_config_patches, "containerd"),
        ("containerdConfigPatchesJSON6902", cluster.containerd_json_patches, "containerd"),
    ):
        if items:
            yield f"{field} is ignored: the cluster has no {program} of its own"
    if sum(node.role == CONTROL_PLANE for node in cluster.nodes) > 1:
        yield "several control-plane nodes share one API server and one store"
    networking = _networking_warnings(cluster.networking, is_privileged=is_privileged)
    yield from (f"networking.{text}" for text in networking)
    for index, node in enumerate(cluster.nodes):
        yield from (f"nodes[{index}].{text}" for text in _node_warnings(node))


def _patch_warnings(cluster: Cluster) -> Iterator[str]:
    for field, text, node in _patch_texts(cluster):
        patch = kubeadm.parse(text)
        for path in patch.unsupported:
            yield f"{field}: {path} is ignored: the cluster has no such setting"
        if (patch.arguments or patch.cert_sans) and node not in (None, api_server_node(cluster)):
            yield f"{field}: apiServer is ignored: it runs on the first control-plane node"


def _networking_warnings(networking: Networking, *, is_privileged: bool) -> Iterator[str]:
    if networking.ip_family != "ipv4":
        yield f"ipFamily {networking.ip_family} is ignored: the cluster is IPv4 only"
    if networking.api_server_address not in ("", api_address(networking)):
        yield f"apiServerAddress {networking.api_server_address} is ignored: using {LOOPBACK}"
    usable = subnets(networking, is_privileged=is_privileged).values()
    for field, cidr in (("pod", networking.pod_subnet), ("service", networking.service_subnet)):
        if cidr and cidr not in usable:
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
        if f"{mount.container_path}/".startswith(tuple(f"{path}/" for path in NODE_FILES)):
            yield f"{field} is only for volumes: the node does not use {mount.container_path}"
        if mount.selinux_relabel:
            yield f"{field}.selinuxRelabel is ignored: the files keep their labels"
    for index, mapping in enumerate(node.extra_port_mappings):
        field = f"extraPortMappings[{index}]"
        if mapping.protocol.upper() == "SCTP":
            yield f"{field} is ignored: SCTP is not supported"
        elif mapping.listen_address not in ("", mapping.address):
            yield f"{field}.listenAddress {mapping.listen_address} is ignored: using {LOOPBACK}"
    if node.json_patches:
        yield "kubeadmConfigPatchesJSON6902 is ignored: the cluster has no kubeadm of its own"


def _is_ipv4(address: str) -> bool:
    try:
        ipaddress.IPv4Address(address)
    except ValueError:
        return False
    return True
