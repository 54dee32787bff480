"""Finds the settings of a kind config that the cluster cannot honour. Pure.

Such a setting is a *problem*, unless it is harmless as `upstream_flags` defines it. A problem is
one line, `FIELD: REASON`, and makes `kind create cluster` fail before anything starts. `release`
finds the problems that depend on the Kubernetes version, and `components` and `kubelet` those of
flags.
"""

import ipaddress
from collections.abc import Iterator
from pathlib import PurePosixPath

from . import config, containerd

NODE_IMAGE_PATHS = (
    "/etc/containerd",
    "/etc/kubernetes/manifests",
    "/etc/ssl/certs",
    "/usr/local/share/ca-certificates",
    "/var/lib/kubelet/config.json",
    "/var/local-path-provisioner",
)
"""Paths that programs in kind's node image use, and our nodes do not.

Mounts at /var/lib/etcd and /var/lib/containerd are harmless, since they only add speed.
"""
PROXY_MODES = ("", "iptables", "nftables")
"""The modes of kube-proxy that treat connections as our proxy does."""
POD_SUBNET = "10.244.0.0/16"
"""kind's default. A config that spells it out asks for no more than one that does not."""


def problems(cluster: config.Cluster, *, is_privileged: bool) -> Iterator[str]:
    """Yield the problems of a config. A patch of the cluster yields its own once for each node."""
    for index, node in enumerate(cluster.nodes):
        for text in config.kubeadm_settings(cluster, index).problems:
            yield f"kubeadmConfigPatches: {text}"
        for text in (*_mount_problems(cluster, index), *_port_problems(node)):
            yield f"nodes[{index}].{text}"
    for path in containerd.parse(cluster.containerd_config_patches).unsupported:
        yield f"containerdConfigPatches: {path}: the cluster has no such setting"
    if cluster.containerd_json_patches:
        yield "containerdConfigPatchesJSON6902: the cluster has no containerd of its own"
    for text in _networking_problems(cluster.networking):
        yield f"networking.{text}"
    for text in _subnet_problems(cluster.networking, is_privileged=is_privileged):
        yield f"networking.{text}"


def _networking_problems(networking: config.Networking) -> Iterator[str]:
    if networking.ip_family not in ("", "ipv4"):
        yield (
            f"ipFamily {networking.ip_family}: pods, nodes and routing are IPv4 only. To allocate"
            " IPv6 Service IPs, add a second range to serviceSubnet"
        )
    if networking.api_server_address not in ("", config.api_address(networking)):
        yield f"apiServerAddress {networking.api_server_address}: must be one IPv4 address"
    if networking.disable_default_cni:
        yield "disableDefaultCNI: the pod network is built in, and no other CNI plugin can run"
    if networking.kube_proxy_mode not in PROXY_MODES:
        yield f"kubeProxyMode {networking.kube_proxy_mode}: the proxy always acts as with iptables"
    if networking.dns_search is not None:
        yield "dnsSearch: nodes use the host's resolv.conf"


def _subnet_problems(networking: config.Networking, *, is_privileged: bool) -> Iterator[str]:
    for cidr in config.split_cidrs(networking.pod_subnet):
        if not config.first_16(cidr):
            yield f"podSubnet {cidr}: must be an IPv4 range, a /16 or larger"
        elif not is_privileged and cidr != POD_SUBNET:
            yield f"podSubnet {cidr}: only a cluster that runs as root can choose it"
    first, *others = config.split_cidrs(networking.service_subnet) or [""]
    if first and not config.first_16(first):
        yield f"serviceSubnet {first}: the first range must be IPv4, a /16 or larger"
    elif others and (len(others) > 1 or not _is_ipv6_range(others[0])):
        yield f"serviceSubnet {','.join(others)}: only one IPv6 range may follow the first"


def _is_ipv6_range(cidr: str) -> bool:
    try:
        ipaddress.IPv6Network(cidr)
    except ValueError:
        return False
    return True


def _mount_problems(cluster: config.Cluster, index: int) -> Iterator[str]:
    named_paths = list(_paths_in_patches(cluster, index))
    for number, mount in enumerate(cluster.nodes[index].extra_mounts):
        path = PurePosixPath(mount.container_path)
        is_for_node_image = any(map(path.is_relative_to, NODE_IMAGE_PATHS))
        is_used = any(named.is_relative_to(path) for named in named_paths)
        if is_for_node_image and not is_used:
            yield f"extraMounts[{number}]: the node does not use {path}"


def _paths_in_patches(cluster: config.Cluster, index: int) -> Iterator[PurePosixPath]:
    """Yield the values in a node's patches that may be paths, such as that of an OIDC CA."""
    settings = config.kubeadm_settings(cluster, index)
    for values_by_flag in settings.arguments.values():
        for values in values_by_flag.values():
            yield from map(PurePosixPath, values)
    for node_paths in settings.volumes.values():
        yield from map(PurePosixPath, node_paths.values())
    yield PurePosixPath(str(settings.kubelet.get("staticPodPath", "")))


def _port_problems(node: config.Node) -> Iterator[str]:
    for number, mapping in enumerate(node.extra_port_mappings):
        field = f"extraPortMappings[{number}]"
        if mapping.protocol.upper() == "SCTP":
            yield f"{field}: SCTP is not supported"
        elif mapping.listen_address not in ("", mapping.address):
            yield f"{field}.listenAddress {mapping.listen_address}: must be an IPv4 address"
