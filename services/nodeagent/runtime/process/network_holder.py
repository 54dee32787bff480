"""The process that holds a rootless cluster's user, network and mount namespaces.

Inside them it has root's capabilities, and builds the same bridge and pod networks as a node agent
that runs as root. The node agents and the proxy stay outside. They send it JSON requests over a
Unix socket, to change links or to obtain sockets inside the namespaces. Their client is
`pybernetes.linux.rootless_network`.

Other processes open a pod's network namespace through this process's /proc/PID/root, so all
sandboxes end with it.
"""

import errno
import os
import socket
import threading
from collections.abc import Callable
from contextlib import ExitStack
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path
from typing import Any, NoReturn

import orjson

from pybernetes.engine.host import restrictions
from pybernetes.linux import close_wait, namespaces, users
from pybernetes.linux import rootless_network as protocol
from pybernetes.linux.high_ports import on_loopback
from pybernetes.linux.netlink import Netlink
from pybernetes.linux.node_networks import socket_inside, sockets_inside

from . import network
from .veth import BridgePort, OuterEnd, RoutedLink

BACKLOG = 1_024

_links_lock = threading.Lock()
"""Serializes link changes, so that a killed agent's request finishes before its successor's."""


class Forbidden(Exception):
    """The kernel does not allow the namespaces; the text names the cause."""


def create(directory: Path, bridge: str, gateway: IPv4Interface, services: str) -> socket.socket:
    """Enter new namespaces and set them up; return the socket for `serve`.

    `gateway` is the first address of the bridge, and `services` is the Service CIDR. The calling
    process must be single-threaded. Raises Forbidden, OSError.
    """
    if restriction := restrictions.restriction(network=True):
        raise Forbidden(restriction)
    _run_step("cannot create a user namespace", users.enter_own)
    kinds = namespaces.NET | namespaces.MOUNT
    _run_step("cannot create a network namespace", lambda: namespaces.unshare(kinds))
    _run_step("cannot set up the pod network", lambda: _set_up(bridge, gateway, services))
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    (directory / protocol.SOCKET).unlink(missing_ok=True)
    with protocol.socket_path(directory) as path:
        listener.bind(path)
    listener.listen(BACKLOG)
    return listener


def _run_step(operation: str, work: Callable[[], object]) -> None:
    """Run one step of the setup. Raises Forbidden, with `operation` as its text, if it fails."""
    try:
        work()
    except OSError as error:
        raise Forbidden(f"{operation}: {os.strerror(error.errno or errno.EPERM)}") from error


def _set_up(bridge: str, gateway: IPv4Interface, services: str) -> None:
    with Netlink() as links:
        network.route_loopback_addresses(links)  # a rootless cluster's addresses are in 127/8
        for cidr in {services, on_loopback(services)}:
            links.own_network(IPv4Network(cidr))  # for the Service IPs
    network.ensure_bridge(bridge, gateway, is_on_host=False)


def serve(listener: socket.socket, bridge: str) -> NoReturn:
    """Serve requests until killed. Each gets a thread, because removing a link is slow."""
    while True:
        client, _ = listener.accept()
        threading.Thread(target=_handle, args=(client, bridge), daemon=True).start()


def _handle(client: socket.socket, bridge: str) -> None:
    with client, ExitStack() as stack:
        client.settimeout(protocol.TIMEOUT_S)
        request = client.recv(protocol.MESSAGE_BYTES_MAX)
        if not request:  # the client was killed
            return
        response: dict[str, object] = {"pid": os.getpid()}
        try:
            sockets = [
                stack.enter_context(sock) for sock in _perform(orjson.loads(request), bridge)
            ]
        except OSError as error:
            sockets = []
            response = {"errno": error.errno, "strerror": error.strerror}
        socket.send_fds(client, [orjson.dumps(response)], [sock.fileno() for sock in sockets])


def _perform(request: dict[str, Any], bridge: str) -> list[socket.socket]:
    """Handle a request; return the sockets for the response. Raises OSError."""
    match request:
        case {"verb": "sockets", "family": family, "kind": kind, "protocol": number}:
            return [socket.socket(family, kind, number) for _ in range(request["count"])]
        case {"verb": "pod_socket", "path": path, "family": family}:
            return [socket_inside(Path(path), family)]
        case {"verb": "node_socket", "path": path, "family": family, "kind": kind}:
            return sockets_inside(
                Path(path), request.get("count", 1), family, kind, request["protocol"]
            )
        case {"verb": "extend_close_wait", "path": path}:
            close_wait.extend_timeout_inside(Path(path))
        case {"verb": "extend_close_wait"}:
            close_wait.extend_timeout()
        case _:
            with _links_lock:
                _change_links(request, bridge)
    return []


def _change_links(request: dict[str, Any], bridge: str) -> None:
    match request:
        case {"verb": "add_node", "address": address}:
            network.ensure_bridge(bridge, IPv4Interface(address), is_on_host=False)
        case {"verb": "remove_node", "address": address}:
            network.remove_bridge(bridge, IPv4Interface(address))
        case {"verb": "add_pod", "path": path, "address": address, "interface": _}:
            outer_end = _parse_outer_end(request, bridge)
            network.remove_namespace(Path(path), outer_end)  # clear any earlier attempt
            # The key is not `other_range`, because holders of released versions read `neighbors`,
            # and they keep running across an upgrade.
            other_range = request.get("neighbors")
            attachment = network.Attachment(
                namespace_path=Path(path),
                address=IPv4Interface(address),
                gateway=IPv4Address(request["gateway"]),
                outer_end=outer_end,
                other_range=IPv4Network(other_range) if other_range else None,
            )
            network.create_namespace(attachment)
        case {"verb": "share_node", "source": source, "path": path}:
            network.remove_namespace(Path(path), outer_end=None)  # clear any earlier attempt
            network.share_namespace(Path(source), Path(path))
        case {"verb": "remove_pod", "path": path, "interface": _}:
            network.remove_namespace(Path(path), _parse_outer_end(request, bridge))
        case _:  # an unknown verb comes from a newer release than this process runs
            text = "the pod network is outdated; run `pybernetes down`, then `pybernetes up`"
            raise OSError(errno.EOPNOTSUPP, text)


def _parse_outer_end(request: dict[str, Any], bridge: str) -> OuterEnd:
    interface = request["interface"]
    if node_namespace := request.get("node_namespace"):
        return RoutedLink(interface, Path(node_namespace))
    if pod_subnet := request.get("pod_subnet"):
        return BridgePort(interface, bridge, IPv4Network(pod_subnet))
    return BridgePort(interface, bridge)
