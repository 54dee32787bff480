"""Answers the relay's questions about the connections that node faults may cut."""

import socket
from collections.abc import Callable
from contextlib import suppress

from pybernetes.contracts.node_faults import OUTSIDE
from pybernetes.logs import get_logger

from ..core.compiler import Compiler
from ..core.faults.cuts import NO_SIDE, Cuts
from ..core.faults.ruleset import SparedLeg
from ..core.firewall import MUTED_PRIORITY, SPARED_PRIORITY
from ..core.table import Backend, Front

log = get_logger("node-faults")


class CutsJudge:
    """The relay's `Judge` for one state of the faults."""

    def __init__(
        self,
        cuts: Cuts,
        compiler: Compiler,
        is_host: Callable[[str], bool],
        spare: Callable[[set[SparedLeg]], None],
    ) -> None:
        """`is_host` says whether a client with a node's address is the host.

        `spare` gets the legs that the table must let pass, and may raise OSError.
        """
        self._cuts = cuts
        self._compiler = compiler
        self._is_host = is_host
        self._spare = spare

    def is_entry_cut(self, client_ip: str, front: Front) -> bool:
        """Return whether a client's packets must not reach a frontend."""
        cuts = self._cuts
        client_side = self._client_side(client_ip)
        return cuts.is_cut(client_side, cuts.entry_side(client_side, front))

    def is_path_cut(self, client_ip: str, front: Front, backend: Backend) -> bool:
        """Return whether a fault cuts a client's connection to a backend of a frontend."""
        return self._cuts.is_path_cut(self._client_side(client_ip), front, backend)

    def let_through(
        self, leg: socket.socket, client_ip: str, front: Front, backend: Backend
    ) -> None:
        """Spare `leg` if the rules would drop its packets."""
        cuts = self._cuts
        # Only a socket with a priority takes its client's IP; see `firewall/client_addresses.py`.
        # Muting overwrites the priority, so that either source is possible.
        priority = leg.getsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY)
        has_client_ip = priority not in (0, MUTED_PRIORITY, SPARED_PRIORITY)
        source_ips = {client_ip} if has_client_ip else {client_ip, *cuts.landmarks.host_ips}
        backend_side = cuts.side_of(Front(*backend, front.protocol))
        cut_ips = [ip for ip in source_ips if cuts.is_cut(cuts.side_of_ip(ip), backend_side)]
        if cut_ips:
            if priority == 0:
                # Only a rootless cluster's legs on the host are refused, and they pass no table.
                with suppress(PermissionError):
                    leg.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, SPARED_PRIORITY)
            try:
                port = _bound_port(leg)
                self._spare({SparedLeg(Front(ip, port, front.protocol), backend) for ip in cut_ips})
            except OSError as error:
                log.error("cannot let a connection pass a node fault", error=str(error))

    def _client_side(self, client_ip: str) -> str:
        side = self._cuts.side_of_ip(client_ip)
        nodes = self._compiler.nodes
        # The host uses a node's IP or a ClusterIP as the source when it connects to that address.
        is_shared_ip = client_ip in nodes.addresses and client_ip not in nodes.own_networks
        is_host = side == NO_SIDE or (is_shared_ip and self._is_host(client_ip))
        return OUTSIDE if is_host else side


def _bound_port(sock: socket.socket) -> int:
    """Return a socket's local port; choose one if it has none yet. Raises OSError."""
    _, port = sock.getsockname()
    if not port:
        sock.bind(("", 0))
        _, port = sock.getsockname()
    return int(port)
