"""Starts a cluster from kind's config, for `pybernetes kind create cluster`.

`spec_fields` converts the config to fields of ClusterSpec, or refuses it. `start` brings the
cluster up with them, and adds the objects that scripts expect to find in a kind cluster.
"""

import asyncio
import io
import os
import socket
from collections.abc import Callable, Iterable, Iterator
from contextlib import aclosing, redirect_stdout
from pathlib import Path
from typing import Any

from pybernetes.cluster import ports, preflight
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.netlink import Netlink
from pybernetes.machinery import releases
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.names import dns1123_subdomain_errors
from pybernetes.rules.host_ports import ANY_IP
from pybernetes.services.nodeagent.core.volumes import extra_mounts

from ..start.up import bring_up
from . import config, containerd, coredns, kind_release, release, sudo, unsupported
from .release import VERSION_VARIABLE

FIELDS_BY_VARIABLE = {
    "PYBERNETES_KIND_RUNTIME": "runtime",
    "PYBERNETES_KIND_IMAGES": "images",
    "PYBERNETES_KIND_ROOTLESS_NETWORK": "rootless_network",
    "PYBERNETES_KIND_ACCEPT_GAPS": "accept_gaps",
}
"""Environment variables for flags of `pybernetes up` that kind does not have."""
STRICT_VARIABLE = "PYBERNETES_KIND_STRICT"
"""If `false` or `0`, the cluster is like that of `pybernetes up --no-strict`."""
NETWORK_VARIABLES = ("KIND_EXPERIMENTAL_DOCKER_NETWORK", "KIND_EXPERIMENTAL_PODMAN_NETWORK")
"""kind's variables that put the nodes beside other containers. Its others are harmless."""
UNPRIVILEGED_PORT_MIN = 1_024
ISSUER_VARIABLE = "PYBERNETES_APISERVER_SERVICE_ACCOUNT_ISSUER"
PATCHED_FIELDS = ("cluster_domain", "certificate_lifetime", "cloud_provider")
"""The settings from kubeadmConfigPatches that become ClusterSpec fields of the same name."""


class UnsupportedError(ClusterError):
    """The cluster cannot honour some settings; see `unsupported`."""

    def __init__(self, problems: Iterable[str]) -> None:
        self.problems = list(dict.fromkeys(problems))
        heading = "failed to create cluster: cannot honour these settings; remove or change them:"
        super().__init__("\n  ".join((heading, *self.problems)))


def spec_fields(
    name: str, cluster: config.Cluster, image: str, warn: Callable[[str], None]
) -> dict[str, Any]:
    """Return the fields of ClusterSpec for a config and for --image. Raises ClusterError."""
    choice = release.choose(cluster, image, _default_version())
    is_privileged = preflight.is_privileged()
    problems = [*choice.problems, *unsupported.problems(cluster, is_privileged=is_privileged)]
    for variable in filter(os.environ.get, NETWORK_VARIABLES):
        problems.append(f"${variable}: nodes are not containers, and join no such network")
    fields = _cluster_fields(name, cluster, problems.append)
    problems += _host_port_problems(fields)
    if problems:
        raise UnsupportedError(problems)
    for text in choice.warnings:
        warn(text)
    if sum(node.role == config.CONTROL_PLANE for node in cluster.nodes) > 1:
        warn("several control-plane nodes share one API server and one store")
    return {"kubernetes_version": choice.version, "feature_gates": choice.feature_gates, **fields}


def _default_version() -> release.Default:
    """Return the version that the environment asks for. Raises ClusterError."""
    # The environment may name a release of kind, such as 0.31.0, which implies a version.
    requested_kind = kind_release.requested()
    if version := os.environ.get(VERSION_VARIABLE):
        try:
            return release.Default(releases.minor_of(version), set_by=VERSION_VARIABLE)
        except ValueError as error:
            raise ClusterError(f"{VERSION_VARIABLE}: {error}") from error
    if not requested_kind:
        return release.Default(releases.DEFAULT.minor)
    minor, is_exact = kind_release.nearest_kubernetes(requested_kind)
    if is_exact:
        return release.Default(minor)
    problem = (
        f"kind v{requested_kind}: its default Kubernetes version cannot be emulated; name one of"
        f" {releases.SUPPORTED} in a node image, or in {VERSION_VARIABLE}"
    )
    return release.Default(minor, problem=problem)


def _cluster_fields(
    name: str, cluster: config.Cluster, refuse: Callable[[str], None]
) -> dict[str, Any]:
    """Return the fields that do not depend on the version. Raises ClusterError."""
    node_names = config.node_names(name, cluster)
    try:
        kubelet_configs, patched_fields = _patched_fields(cluster, refuse)
    except ValueError as error:
        raise ClusterError(f"kubeadmConfigPatches: {error}") from error
    registries = containerd.parse(cluster.containerd_config_patches)
    # These entries are stored in cluster.json. Each node's agent reads its own, in `node.py`.
    nodes = [
        {
            "name": node_names[index],
            "taints": config.taints(cluster, index),
            # Whether the node has the mirror pods, and whether these include kind's addons.
            "mirrors": index == config.api_server_node(cluster),
            "addons": True,
            "mounts": [mount.flag for mount in node.extra_mounts],
            "private_host_paths": True,
            "port_mappings": list(_port_mappings(node)),
            "kubelet": kubelet_configs[index],
            # These mirrors are alternative image registries, and unrelated to mirror pods.
            "registries": [registries.mirrors, registries.insecure],
        }
        for index, node in enumerate(cluster.nodes)
    ]
    networking = cluster.networking
    port = networking.api_server_port
    environment_fields = {
        field: os.environ[variable]
        for variable, field in FIELDS_BY_VARIABLE.items()
        if os.environ.get(variable)
    }
    return {
        "nodes": len(nodes),
        "kind_nodes": nodes,
        "context": f"kind-{name}",
        "api_address": config.api_address(networking),
        "api_port": port if port > 0 else ports.free_port(),
        # Docker's own images would hide a forgotten `kind load` or pull secret.
        "runtime": "process",
        "strict": _is_strict(),
        **patched_fields,
        **config.subnets(networking, is_privileged=preflight.is_privileged()),
        **environment_fields,
    }


def _is_strict() -> bool:
    """Return whether the environment asks for a strict cluster. Raises ClusterError."""
    value = os.environ.get(STRICT_VARIABLE) or "true"
    if value not in ("true", "1", "false", "0"):
        raise ClusterError(f"{STRICT_VARIABLE}: Invalid value: {value!r}: must be true or false")
    return value in ("true", "1")


def _patched_fields(
    cluster: config.Cluster, refuse: Callable[[str], None]
) -> tuple[list[dict[str, Any]], dict[str, Any]]:
    """Return each node's KubeletConfiguration, and ClusterSpec fields, from kubeadmConfigPatches.

    Raises ValueError.
    """
    node_settings = [config.kubeadm_settings(cluster, index) for index in range(len(cluster.nodes))]
    control_plane_index = config.api_server_node(cluster)
    control_plane = node_settings[control_plane_index]
    values = {
        key: value for settings in node_settings for key, value in settings.values.items() if value
    }
    fields: dict[str, Any] = {key: values[key] for key in PATCHED_FIELDS if key in values}
    unique_sans = dict.fromkeys(name.lower() for name in control_plane.cert_sans if name)
    fields["tls_sans"] = ",".join(unique_sans)
    fields["environment"] = {}
    kubelet_configs = [settings.kubelet for settings in node_settings]
    if any(settings.arguments or settings.kubelet for settings in node_settings):
        from . import components, kubelet  # imported late, because they load parts of the services

        problems: list[str] = []
        mounts = [
            extra_mounts.parse(mount.flag for mount in node.extra_mounts) for node in cluster.nodes
        ]
        fields["environment"] = components.environment(
            control_plane, mounts[control_plane_index], problems.append
        )
        kubelet_configs = [
            kubelet.configuration(settings, node_mounts, problems.append)
            for settings, node_mounts in zip(node_settings, mounts, strict=True)
        ]
        for text in problems:
            refuse(f"kubeadmConfigPatches: {text}")
    if domain := fields.get("cluster_domain"):
        if errors := dns1123_subdomain_errors(domain):
            raise ValueError(f"networking.dnsDomain: {domain}: {errors[0]}")
        fields["environment"].setdefault(
            ISSUER_VARIABLE, f"https://kubernetes.default.svc.{domain}"
        )
    return kubelet_configs, fields


def _port_mappings(node: config.Node) -> Iterator[list[Any]]:
    """Yield `[host address, host port, node port, protocol]` for a node's extraPortMappings."""
    for mapping in node.extra_port_mappings:
        host_port = mapping.host_port if mapping.host_port > 0 else ports.free_port()
        for address in _listen_addresses(mapping.address):
            yield [address, host_port, mapping.container_port, mapping.protocol.upper()]


def _host_port_problems(fields: dict[str, Any]) -> Iterator[str]:
    """Yield a problem for each host port on which the cluster could not listen."""
    listeners = [("networking.apiServerPort", fields["api_address"], fields["api_port"], "TCP")]
    for index, node in enumerate(fields["kind_nodes"]):
        field = f"nodes[{index}].extraPortMappings: hostPort"
        for address, port, _node_port, protocol in node["port_mappings"]:
            listeners.append((field, address, port, protocol))
    taken = set()
    for field, address, port, protocol in listeners:
        if (address, port, protocol) in taken:
            yield f"{field} {port}/{protocol}: the config uses it twice"
        elif not ports.is_free(port, address, is_udp=protocol == "UDP"):
            needs_root = port < UNPRIVILEGED_PORT_MIN and not preflight.is_privileged()
            reason = f"needs root; set {sudo.VARIABLE}=true" if needs_root else "is in use"
            yield f"{field} {port}/{protocol}: {reason}"
        taken.add((address, port, protocol))


def _listen_addresses(address: str) -> list[str]:
    """Return the host's addresses that a listenAddress stands for. Raises ClusterError.

    0.0.0.0 is expanded to all addresses except those on our bridges (named `pyb...`). These belong
    to the nodes, and a socket on 0.0.0.0 would keep the nodes from using the same port.
    """
    if address.startswith("127."):
        return [address]
    bridge_indexes = {index for index, name in socket.if_nameindex() if name.startswith("pyb")}
    with Netlink() as netlink:
        host_addresses = [
            str(interface.ip)
            for index, interface in netlink.all_addresses()
            if index not in bridge_indexes
        ]
    if address not in (ANY_IP, *host_addresses):
        raise ClusterError(f"listenAddress {address} is not an address of this machine")
    return list(dict.fromkeys(host_addresses)) if address == ANY_IP else [address]


def start(
    directory: Path, overrides: dict[str, Any], cluster: config.Cluster, timeout_s: float
) -> ClusterSpec:
    """Start a cluster; return when its nodes and mirror pods are ready. Raises ClusterError."""
    for node in cluster.nodes:
        for mount in node.extra_mounts:
            if not os.path.lexists(mount.host_path):
                os.makedirs(mount.host_path)  # as Docker does
    # The patches may contain registry credentials.
    overrides = overrides | containerd.save_logins(cluster.containerd_config_patches, directory)
    # The output of `bring_up` is dropped, since it has process names, not kind's node names.
    with redirect_stdout(io.StringIO()):
        spec = bring_up(directory, directory.name, overrides, timeout_s)
    containerd.check_runtime(spec)  # with `auto`, the runtime is known only now
    try:
        asyncio.run(asyncio.wait_for(_add_kind_objects(spec, cluster), timeout_s))
    except ApiError as error:
        raise ClusterError(error.message) from error
    except TimeoutError as error:
        raise ClusterError(f"the mirror pods are not ready in {timeout_s:.0f} s") from error
    return spec


async def _add_kind_objects(spec: ClusterSpec, cluster: config.Cluster) -> None:
    """Create kind's objects, label the nodes and wait for the mirror pods.

    A node cannot set its own role label.
    """
    from pybernetes.api.apps_v1 import Deployment
    from pybernetes.api.core_v1 import ConfigMap, Namespace, Node, Pod
    from pybernetes.client.connect import connect

    from .mirror_pods import ADDONS, COMPONENTS, STORAGE_NAMESPACE, deployment_of

    async with connect(spec.kubeconfig) as client:
        await client.create(Namespace, {"metadata": {"name": STORAGE_NAMESPACE}})
        await client.create(ConfigMap, coredns.config_map(spec.cluster_domain), coredns.NAMESPACE)
        for addon in ADDONS:
            await client.create(Deployment, deployment_of(addon), addon.namespace)
        for index in range(len(cluster.nodes)):
            patch = {"metadata": {"labels": config.labels(cluster, index)}}
            await client.patch(Node, spec.node_name(index + 1), patch)  # nodes count from 1
        # Wait for one ready container for each control-plane component and each addon.
        while True:
            pods = await client.list(Pod)
            ready_containers = [
                container
                for pod in pods.items
                for container in pod.status.container_statuses
                if container.ready
            ]
            if len(ready_containers) >= len(COMPONENTS) + len(ADDONS):
                return
            version = pods.resource_version
            async with aclosing(client.watch(Pod, resource_version=version)) as events:
                await anext(events, None)  # wait for any change, and then list again
