"""What the histories on one side share: the API client, the pods and the node."""

import itertools
import os
from collections import deque
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress

from pybernetes.primitives.dataclass import dataclass
from tests.support.machines.kubernetes_machine import NODE
from tests.support.machines.machine import Machine
from tests.support.machines.router import Router
from tests.support.machines.sides import Ours, Reference, Side
from tests.support.waiting import eventually

from . import api, steps
from .barrier import Barrier
from .manifests import Identity
from .network import Network, lift_icmp_limit
from .pods import Pods

OUTSIDE_IPS = {steps.SILENT: "203.0.113.1", steps.UNREACHABLE: "203.0.113.2"}
"""The lab's router has no route to either."""
REPORT_UNREACHABLE = f"""
table ip unreachable {{
    chain prerouting {{
        type filter hook prerouting priority 0;
        ip daddr {OUTSIDE_IPS[steps.UNREACHABLE]} reject with icmp type host-unreachable;
    }}
}}
"""
NODE_PORTS = range(30_000, 30_080)
"""An API server allocates these last."""


def prepare_router(router: Router) -> None:
    router.run("nft", "-f", "-", stdin=REPORT_UNREACHABLE)


class Identities:
    """Lends each history a name and addresses."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self._node_ports = deque(NODE_PORTS)

    @contextmanager
    def borrowed(self) -> Iterator[Identity]:
        number = next(self._numbers)
        host = f"{number // 250 % 250}.{number % 250 + 1}"
        identity = Identity(
            name=f"service-{number}",
            node_port=self._node_ports.popleft(),
            external_ip=f"198.18.{host}",
            load_balancer_ip=f"198.19.{host}",
        )
        try:
            yield identity
        finally:
            self._node_ports.append(identity.node_port)


@dataclass(frozen=True, slots=True)
class Cluster:
    api: api.Api
    pods: Pods
    barrier: Barrier
    identities: Identities
    node: Network
    node_ip: str
    dns_ip: str
    assigns_load_balancers: bool
    is_rootless: bool


def _lift_icmp_limits(machine: Machine) -> None:
    """Visit every network namespace, as a rootless cluster has one more between its pods."""
    for pid in machine.pids():
        may_have_exited = suppress(FileNotFoundError, ProcessLookupError)
        with may_have_exited, machine.path(f"/proc/{pid}/ns/net").open("rb") as namespace:
            lift_icmp_limit(namespace.fileno())


@asynccontextmanager
async def connect(side: Side) -> AsyncIterator[Cluster]:
    """The thread must be in the network of the side's machine."""
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(api.connect(side.machine))
        pods = Pods(side.machine, client)
        stack.callback(pods.close)
        barrier_pod = await pods.borrow()
        stack.push_async_callback(pods.give_back, barrier_pod)
        _lift_icmp_limits(side.machine)
        node_network = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        stack.callback(os.close, node_network)
        node = await client.request("GET", f"/api/v1/nodes/{NODE}")
        addresses = {each["type"]: each["address"] for each in node["status"]["addresses"]}
        dns_path = "/api/v1/namespaces/kube-system/services/kube-dns"
        dns = await eventually(lambda: client.request("GET", dns_path))
        yield Cluster(
            api=client,
            pods=pods,
            barrier=Barrier(client, barrier_pod),
            identities=Identities(),
            node=Network(node_network),
            node_ip=addresses["InternalIP"],
            dns_ip=dns["spec"]["clusterIP"],
            assigns_load_balancers=not isinstance(side, Reference),
            is_rootless=isinstance(side, Ours) and side.is_rootless,
        )
