"""Starts a cluster from kind's config, for `pybernetes kind create cluster`.

`release_fields` and `spec_fields` convert the config to fields of ClusterSpec. `start` brings the
cluster up with them, and adds the objects that scripts expect to find in a kind cluster.
"""

import asyncio
import io
import os
import socket
from collections.abc import Callable, Iterator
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
from . import config, containerd, coredns, kind_release, release

FIELDS_BY_VARIABLE = {
    "PYBERNETES_KIND_RUNTIME": "runtime",
    "PYBERNETES_KIND_IMAGES": "images",
    "PYBERNETES_KIND_ROOTLESS_NETWORK": "rootless_network",
}
"""Environment variables for flags of `pybernetes up` that kind does not have."""
VERSION_VARIABLE = "PYBERNETES_KIND_KUBERNETES_VERSION"
"""Sets the Kubernetes version if no node image has a version in its tag."""
STRICT_VARIABLE = "PYBERNETES_KIND_STRICT"
"""If `false` or `0`, the cluster is like that of `pybernetes up --no-strict`."""
STRICT_VERSION_VARIABLE = "PYBERNETES_KIND_STRICT_VERSION"
"""If `true`, a node image whose version cannot be emulated is an error."""
ISSUER_VARIABLE = "PYBERNETES_APISERVER_SERVICE_ACCOUNT_ISSUER"
PATCHED_FIELDS = ("cluster_domain", "certificate_lifetime", "cloud_provider")
"""The settings from kubeadmConfigPatches that become ClusterSpec fields of the same name."""


def release_fields(
    cluster: config.Cluster, image: str, warn: Callable[[str], None]
) -> dict[str, str]:
    """Return the version and the feature gates, as fields of ClusterSpec. Raises ClusterError."""
    choice = release.choose(cluster, image, _default_version())
    for subject, warning in choice.unmet.items():
        if os.environ.get(STRICT_VERSION_VARIABLE) == "true":
            raise ClusterError(
                f"{subject} cannot be emulated: the tags of all nodes must name the same"
                f" Kubernetes version, from {releases.SUPPORTED}. If no tag names a version,"
                f" set {VERSION_VARIABLE}"
            )
        warn(warning)
    for text in choice.warnings:
        warn(text)
    return {"kubernetes_version": choice.version, "feature_gates": choice.feature_gates}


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
    warning = (
        f"The default Kubernetes version of kind v{requested_kind} cannot be emulated."
        f" The cluster runs 1.{minor}, the nearest version that can"
    )
    return release.Default(minor, warning=warning)


def spec_fields(
    name: str, cluster: config.Cluster, warn: Callable[[str], None], log: Callable[[str], None]
) -> dict[str, Any]:
    """Return the fields of ClusterSpec for a config. Raises ClusterError.

    `warn` receives the warnings, and `log` the progress messages.
    """
    node_names = config.node_names(name, cluster)
    try:
        kubelet_configs, patched_fields = _patched_fields(cluster, warn)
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
            "port_mappings": list(_port_mappings(node_names[index], node, warn, log)),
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
    cluster: config.Cluster, warn: Callable[[str], None]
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

        warnings: list[str] = []
        mounts = [
            extra_mounts.parse(mount.flag for mount in node.extra_mounts) for node in cluster.nodes
        ]
        fields["environment"] = components.environment(
            control_plane, mounts[control_plane_index], warnings.append
        )
        kubelet_configs = [
            kubelet.configuration(settings, node_mounts, warnings.append)
            for settings, node_mounts in zip(node_settings, mounts, strict=True)
        ]
        for text in dict.fromkeys(warnings):
            warn(f"kubeadmConfigPatches: {text}")
    if domain := fields.get("cluster_domain"):
        if problems := dns1123_subdomain_errors(domain):
            raise ValueError(f"networking.dnsDomain: {domain}: {problems[0]}")
        fields["environment"].setdefault(
            ISSUER_VARIABLE, f"https://kubernetes.default.svc.{domain}"
        )
    return kubelet_configs, fields


def _port_mappings(
    node_name: str, node: config.Node, warn: Callable[[str], None], log: Callable[[str], None]
) -> Iterator[list[Any]]:
    """Yield `[host address, host port, node port, protocol]` for a node's extraPortMappings.

    A mapping whose host port is unavailable causes a warning, but is still yielded.
    """
    for mapping in node.extra_port_mappings:
        host_port = mapping.host_port if mapping.host_port > 0 else ports.free_port()
        protocol = mapping.protocol.upper()
        if protocol == "SCTP":  # unsupported; `config.py` has the warning for it
            continue
        if not ports.is_free(host_port, mapping.address, is_udp=protocol == "UDP"):
            warn(f"hostPort {host_port} is in use or needs root: {node_name} cannot listen there")
        else:
            target = f"{node_name}:{mapping.container_port}"
            log(f" • Port {mapping.address}:{host_port}/{protocol} leads to {target}")
        for address in _listen_addresses(mapping.address):
            yield [address, host_port, mapping.container_port, protocol]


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
