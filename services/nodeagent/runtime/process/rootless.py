"""The process runtime on a rootless node: its pod network, and warnings about what pods lack.

The agent cannot create networks itself, so it asks the holder.
"""

import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from pybernetes.engine.spec import Mode
from pybernetes.linux.rootless_network import RootlessNetwork
from pybernetes.machinery.host_restrictions import USE_FULL, USE_POD_NETWORK

from ...config import Config
from ..protocol import ContainerConfig
from .files import PodFiles, SandboxRecord
from .network import with_prefix_of
from .veth import OuterEnd, RoutedLink

LOG_TAIL_BYTES: Final = 4096
PORT_CONFLICT: Final = b"address already in use"
TRACED_WARNING: Final = "The container runs under a tracer, with only partial isolation"
SHARED_NETWORK_WARNING: Final = (
    "The pod shares the host's network: it has no cluster DNS, cannot reach the kubernetes"
    " Service, and cannot listen on a port that another pod or program uses"
)


def add_node(holder: RootlessNetwork, node: Config) -> None:
    """Give the bridge this node's IP, with the cluster network's prefix length. Raises OSError."""
    holder.call("add_node", address=str(with_prefix_of(node.node_ip, node.cluster_cidr)))


def add_pod(
    holder: RootlessNetwork, node: Config, files: PodFiles, ip: str, outer_end: OuterEnd
) -> dict[str, object]:
    """Create a pod's network anew; return the namespaces for its containers. Raises OSError."""
    path = os.path.realpath(files.netns)
    response, _ = holder.call(
        "add_pod",
        path=path,
        address=str(with_prefix_of(ip, node.cluster_cidr)),
        gateway=node.pod_gateway,
        interface=outer_end.interface,
        neighbors=holder.nodes and str(holder.nodes),
        node_namespace=_format_node_namespace(outer_end),
    )
    return namespaces_of(response["pid"], path)


def namespaces_of(holder_pid: int, path: str) -> dict[str, object]:
    """Return the fields of a sandbox whose network namespace the holder has mounted at `path`."""
    process = f"/proc/{holder_pid}"
    return {"netns": f"{process}/root{path}", "cluster_userns": f"{process}/ns/user"}


def remove_pod(holder: RootlessNetwork, files: PodFiles, outer_end: OuterEnd) -> None:
    """Undo `add_pod`. Raises OSError."""
    holder.call(
        "remove_pod",
        path=str(files.netns),
        interface=outer_end.interface,
        node_namespace=_format_node_namespace(outer_end),
    )


def _format_node_namespace(outer_end: OuterEnd) -> str | None:
    return str(outer_end.node_namespace) if isinstance(outer_end, RoutedLink) else None


def socket_inside(holder: RootlessNetwork, namespace: Path, family: int) -> socket.socket:
    """Return a TCP socket in a pod's network namespace. Raises OSError."""
    _, sockets = holder.call("pod_socket", path=str(namespace), family=family)
    return sockets[0]


def limitations(
    mode: Mode, sandbox: SandboxRecord, config: ContainerConfig
) -> Iterator[tuple[str, str]]:
    """Yield an event's reason and message for each setting that a container gets only in part."""
    if mode.is_rootless and sandbox.get("share_processes") and not sandbox.get("pause"):
        text = f"Without root, shareProcessNamespace needs images and pod networks: {USE_FULL}"
        yield "ProcessNamespaceNotShared", text
    if config.security.privileged and (mode.is_rootless or mode.is_traced):
        text = "The node is rootless, so privileged gives no access to the host's devices or kernel"
        yield "PrivilegedInUserNamespace", text


def shared_network_warning(failure: str, files: PodFiles, container: str) -> str:
    """Return the event for a container that starts on the host's network; empty for none.

    `failure` is why the cluster did not get the namespaces that it requested. If it requested none,
    there is an event only when the container's last run reported a port conflict.
    """
    if failure:
        return f"{SHARED_NETWORK_WARNING}. Cause: {failure}"
    runs = files.runs(container)
    if runs and PORT_CONFLICT in _tail(runs[-1].log).lower():
        return (
            f"{SHARED_NETWORK_WARNING}. Listen on the pod's IP only, or give each pod a network:"
            f" {USE_POD_NETWORK}"
        )
    return ""


def _tail(log: Path) -> bytes:
    try:
        with log.open("rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - LOG_TAIL_BYTES))
            return file.read()
    except FileNotFoundError:  # it never started
        return b""
