"""kind's cluster config (kind.x-k8s.io/v1alpha4): supported settings, and warnings for the rest."""

import ipaddress
import re
from collections import Counter
from collections.abc import Iterator
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct

from pybernetes.cluster.spec import LOOPBACK, ClusterError
from pybernetes.component import yaml_text
from pybernetes.machinery import names
from pybernetes.machinery.host_ports import ANY_IP

CONTROL_PLANE = "control-plane"
KUBERNETES_MINOR = "1.36"
NODE_NAME_MAX = 64 - len("system:node:")
"""A certificate's common name has at most 64 characters."""

_NAME = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
_IMAGE = re.compile(r"(?:.*/)?kindest/node:v(\d+\.\d+)\b.*")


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
        return self.listen_address if _is_loopback(self.listen_address) else LOOPBACK


class Mount(_Strict, frozen=True, kw_only=True):
    """A directory of the host in a node."""

    host_path: str
    container_path: str
    read_only: bool = False
    selinux_relabel: bool = False
    propagation: str = ""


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
    cluster = msgspec.convert(_without_nulls(yaml_text.parse(text)), Cluster)
    cluster = msgspec.structs.replace(cluster, nodes=cluster.nodes or DEFAULT.nodes)
    if all(node.role != CONTROL_PLANE for node in cluster.nodes):
        raise ValueError("must have at least one control-plane node")
    for index, node in enumerate(cluster.nodes):
        for key, value in labels(node).items():
            if problems := (*names.qualified_name(key), *names.label_value(value)):
                raise ValueError(f"nodes[{index}].labels: {key}={value}: {'; '.join(problems)}")
    return cluster


def _without_nulls(tree: Any) -> Any:
    if isinstance(tree, dict):
        return {key: _without_nulls(value) for key, value in tree.items() if value is not None}
    return [_without_nulls(each) for each in tree] if isinstance(tree, list) else tree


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


def labels(node: Node) -> dict[str, str]:
    """Return the labels of a node: its role, its `labels`, and those in kubeadm patches."""
    node_labels = (
        {f"node-role.kubernetes.io/{CONTROL_PLANE}": ""} if node.role == CONTROL_PLANE else {}
    )
    for patch in node.kubeadm_config_patches:
        node_labels |= _labels_in(patch)
    for key, value in node.labels.items():
        node_labels[key] = str(value).lower() if isinstance(value, bool) else str(value)
    return node_labels


def _labels_in(patch: str) -> dict[str, str]:
    """Return the labels of a kubeadm patch that sets nothing else, as in kind's Ingress guide."""
    match yaml_text.parse(patch):
        case {
            "kind": "InitConfiguration" | "JoinConfiguration",
            "nodeRegistration": {"kubeletExtraArgs": {"node-labels": str(text), **args}, **more},
            **rest,
        } if not args and not more and rest.keys() <= {"apiVersion"}:
            return dict(pair.strip().partition("=")[::2] for pair in text.split(","))
    return {}


def subnets(networking: Networking, *, is_privileged: bool) -> dict[str, str]:
    """Return the fields of ClusterSpec for the subnets that can be honoured."""
    requested = {"pod_cidr": networking.pod_subnet, "service_cidr": networking.service_subnet}
    usable = {key: cidr for key, cidr in requested.items() if re.fullmatch(r"[0-9.]+/16", cidr)}
    return usable if is_privileged else {}


def api_address(networking: Networking) -> str:
    """Return the one IPv4 address on which the API server listens."""
    address = networking.api_server_address
    return LOOPBACK if address in ("", ANY_IP) or ":" in address else address


def warnings(cluster: Cluster, image: str, *, is_privileged: bool) -> Iterator[str]:
    """Yield a warning for each ignored setting. `image` is --image, which overrides the nodes'."""
    images = {"--image": image}
    if not image:
        images = {f"nodes[{i}].image": node.image for i, node in enumerate(cluster.nodes)}
    for field, name in images.items():
        match = _IMAGE.fullmatch(name)
        if name and not (match and match[1] == KUBERNETES_MINOR):
            yield f"{field} {name} is ignored: the cluster runs Kubernetes {KUBERNETES_MINOR}"
    for field, value, reason in (
        ("featureGates", cluster.feature_gates, "feature gates cannot be changed"),
        ("runtimeConfig", cluster.runtime_config, "the set of APIs cannot be changed"),
    ):
        yield from (f"{field}.{key} is ignored: {reason}" for key in value)
    for field, patches, program in (
        ("kubeadmConfigPatches", cluster.kubeadm_config_patches, "kubeadm"),
        ("kubeadmConfigPatchesJSON6902", cluster.json_patches, "kubeadm"),
        ("containerdConfigPatches", cluster.containerd_config_patches, "containerd"),
        ("containerdConfigPatchesJSON6902", cluster.containerd_json_patches, "containerd"),
    ):
        if patches:
            yield f"{field} is ignored: the cluster has no {program} of its own"
    if sum(node.role == CONTROL_PLANE for node in cluster.nodes) > 1:
        yield "several control-plane nodes share one API server and one store"
    networking = _networking_warnings(cluster.networking, is_privileged=is_privileged)
    yield from (f"networking.{text}" for text in networking)
    for index, node in enumerate(cluster.nodes):
        yield from (f"nodes[{index}].{text}" for text in _node_warnings(node))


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
        if mount != Mount(host_path=mount.container_path, container_path=mount.container_path):
            yield (
                f"extraMounts[{index}] is ignored: nodes use the host's file system, so use"
                f" {mount.host_path} for {mount.container_path}"
            )
    for index, mapping in enumerate(node.extra_port_mappings):
        field = f"extraPortMappings[{index}]"
        if mapping.protocol.upper() == "SCTP":
            yield f"{field} is ignored: SCTP is not supported"
        elif mapping.listen_address not in ("", mapping.address):
            yield f"{field}.listenAddress {mapping.listen_address} is ignored: using {LOOPBACK}"
    for index, patch in enumerate(node.kubeadm_config_patches):
        if not _labels_in(patch):
            yield f"kubeadmConfigPatches[{index}] is ignored: a patch may set only node-labels"
    if node.json_patches:
        yield "kubeadmConfigPatchesJSON6902 is ignored: the cluster has no kubeadm of its own"


def _is_loopback(address: str) -> bool:
    try:
        return ipaddress.IPv4Address(address).is_loopback
    except ValueError:
        return False
