"""Clients in the network namespaces of the pods NEAR and FAR, and outside the cluster."""

import socket
import ssl
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import BinaryIO

from pybernetes.primitives.dataclass import dataclass
from tests.support.machines.api import NODES, PODS
from tests.support.machines.namespaces import entered
from tests.support.traffic_differential import outcomes
from tests.support.traffic_differential.network import Address, lift_icmp_limit

from .clusters import HEALTHY, VICTIM, TwoNodes
from .workload import FAR, NEAR, NODE_PORTS, PORT, SERVICE_ACCOUNT, SERVICES, get

OUTSIDE = "outside"
ANSWERED = "answered"
SILENT = "silent"
SILENCE_S = 1.5
"""How long a silence is observed. It covers the first retransmission of a SYN."""
PATIENCE_S = 90.0
"""The timeout of a check that is not expected to be silent."""
POD_NODES = {NEAR: HEALTHY, FAR: VICTIM}
DNS_QUERY = (
    b"\0\1\1\0\0\1\0\0\0\0\0\0"  # the header: one question
    b"\x0akubernetes\x07default\x03svc\x07cluster\x05local\0"
    b"\0\1\0\1"  # type A, class IN
)

Check = Callable[[float], str]
"""Takes a timeout, and returns the outcome."""


@dataclass(frozen=True, slots=True)
class Route:
    """The path of a check."""

    client: str
    """A pod, or OUTSIDE."""
    target: str
    """A pod, "API" or "DNS"."""
    way: str = "ClusterIP"
    """Otherwise "pod IP", "exec", or the node whose NodePort is used."""

    def __repr__(self) -> str:
        return f"{self.client} -> {self.target} by {self.way}"

    @property
    def node_of_client(self) -> str | None:
        return POD_NODES.get(self.client)

    @property
    def node_of_target(self) -> str | None:
        return POD_NODES.get(self.target)

    @property
    def needs_control_plane(self) -> bool:
        return self.way == "exec" or self.node_of_target is None


class Clients:
    """Valid until a pod gets a new network namespace."""

    def __init__(self, cluster: TwoNodes, stack: ExitStack) -> None:
        self._cluster = cluster
        self._stack = stack
        self._networks = {
            NEAR: stack.enter_context(_open_network(cluster, NEAR)),
            FAR: stack.enter_context(_open_network(cluster, FAR)),
            OUTSIDE: stack.enter_context(cluster.outside.path("/proc/1/ns/net").open("rb")),
        }
        self._addresses = {route: _address(cluster, route) for route in _echo_routes()}
        self.checks: dict[Route, Check] = {}
        """Each of these makes a new connection."""
        for route, address in self._addresses.items():
            self.checks[route] = partial(self._echo_once, route.client, address)
        api = get(cluster, f"{SERVICES}/kubernetes")["spec"]["clusterIP"]
        dns = get(cluster, "/api/v1/namespaces/kube-system/services/kube-dns")["spec"]["clusterIP"]
        for client in (NEAR, FAR):
            self.checks[Route(client, "API")] = partial(self._shake_hands, client, (api, 443))
            self.checks[Route(client, "DNS")] = partial(self._resolve, client, (dns, 53))
        self.checks[Route(OUTSIDE, FAR, "exec")] = self._exec

    def open_connections(self) -> dict[Route, Check]:
        """Connect on each route to a pod; return checks that use those connections."""
        checks: dict[Route, Check] = {}
        for route, address in self._addresses.items():
            connection = self._stack.enter_context(self._socket(route.client))
            connection.connect(address)
            checks[route] = _OpenConnection(connection).echo
            assert checks[route](PATIENCE_S) == ANSWERED, route
        return checks

    def _socket(self, client: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
        with entered(self._networks[client].fileno(), "net"):
            return socket.socket(socket.AF_INET, kind)

    def _echo_once(self, client: str, address: Address, timeout_s: float) -> str:
        with self._socket(client) as connection:
            connection.settimeout(timeout_s)
            connection.connect(address)
            try:
                return _OpenConnection(connection).echo(timeout_s)
            except TimeoutError:
                return "connected, then silent"

    def _shake_hands(self, client: str, address: Address, timeout_s: float) -> str:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(self._cluster.machine.data_dir / "pki/ca.crt")
        with self._socket(client) as connection:
            connection.settimeout(timeout_s)
            connection.connect(address)
            try:
                tls.wrap_socket(connection, server_hostname="kubernetes").close()
            except TimeoutError:
                return "connected, then silent"
        return ANSWERED

    def _resolve(self, client: str, address: Address, timeout_s: float) -> str:
        with self._socket(client, socket.SOCK_DGRAM) as connection:
            connection.settimeout(timeout_s)
            connection.connect(address)
            connection.send(DNS_QUERY)
            connection.recv(512)
        return ANSWERED

    def _exec(self, timeout_s: float) -> str:
        """Exec as a ServiceAccount: our administrator can still reach an isolated node."""
        machine = self._cluster.machine
        command = ("kubectl", f"--as={SERVICE_ACCOUNT}", "exec", FAR, "--", "true")
        with machine.start(*command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as process:
            try:
                _, error = process.communicate(timeout=timeout_s)
            except subprocess.TimeoutExpired:
                process.kill()
                return SILENT
        return error.strip() if process.returncode else ANSWERED


class _OpenConnection:
    """A connection to a pod, on which echoes may be outstanding."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._outstanding_bytes = 0

    def echo(self, timeout_s: float) -> str:
        """Send a byte, and wait until all bytes have come back."""
        self._connection.settimeout(timeout_s)
        self._outstanding_bytes += self._connection.send(b".")
        while self._outstanding_bytes:
            received = self._connection.recv(self._outstanding_bytes)
            if not received:
                return outcomes.EOF
            self._outstanding_bytes -= len(received)
        return ANSWERED


@contextmanager
def connect(cluster: TwoNodes) -> Iterator[Clients]:
    """Yield clients of the pods that run now."""
    with ExitStack() as stack:
        yield Clients(cluster, stack)


def surprises(checks: Mapping[Route, Check], expected: Mapping[Route, str]) -> dict[Route, str]:
    """Run the checks of the expected routes; return the outcomes that are not as expected.

    Silences are observed all at once. The other checks take turns, as a pod's backlog is short.
    """
    silent = [route for route, outcome in expected.items() if outcome == SILENT]
    with ThreadPoolExecutor(len(expected)) as pool:
        silences = {route: pool.submit(_outcome, checks[route], SILENCE_S) for route in silent}
        actual = {
            route: _outcome(checks[route], PATIENCE_S) for route in expected if route not in silent
        }
    actual |= {route: future.result() for route, future in silences.items()}
    return {route: outcome for route, outcome in actual.items() if outcome != expected[route]}


def _outcome(check: Check, timeout_s: float) -> str:
    try:
        return check(timeout_s)
    except TimeoutError:
        return SILENT
    except OSError as error:
        return outcomes.of_error(error)


def _echo_routes() -> Iterable[Route]:
    """Yield the routes to the pods' servers."""
    for target in (NEAR, FAR):
        for client in (NEAR, FAR):
            if client != target:
                yield Route(client, target, "pod IP")
            yield Route(client, target, "ClusterIP")
        for client in (NEAR, FAR, OUTSIDE):
            for node in (HEALTHY, VICTIM):
                yield Route(client, target, node)


def _address(cluster: TwoNodes, route: Route) -> Address:
    target = route.target
    way = route.way
    if way == "pod IP":
        return get(cluster, f"{PODS}/{target}")["status"]["podIP"], PORT
    if way == "ClusterIP":
        return get(cluster, f"{SERVICES}/{target}")["spec"]["clusterIP"], PORT
    addresses = get(cluster, f"{NODES}/{way}")["status"]["addresses"]
    by_type = {entry["type"]: entry["address"] for entry in addresses}
    return by_type["InternalIP"], NODE_PORTS[target]


def _open_network(cluster: TwoNodes, pod: str) -> BinaryIO:
    """Open the network namespace of a pod."""
    machine = cluster.machine_of(POD_NODES[pod])
    with machine.path("/proc/1/ns/net").open("rb") as node_network:
        lift_icmp_limit(node_network.fileno())
    for pid in machine.pids():
        with suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
            variables = machine.path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
            if f"POD={pod}".encode() in variables:
                return machine.path(f"/proc/{pid}/ns/net").open("rb")
    raise AssertionError(f"{pod} has no process")
