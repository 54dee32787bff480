"""`pyb.nodes`: stops, pauses, isolates and heals nodes, as `pybernetes node` does.

A cluster's `Nodes` remembers the faults that it has caused. After each test and each fixture, the
plugin *claims* the new ones, and heals them at the teardown of that test or fixture. Faults from
elsewhere, as on the cluster of --pyb-kubeconfig, are left alone.
"""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Sequence
from functools import partial
from typing import Any, Final, Protocol, Self

from pybernetes.api.core_v1 import Node
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import fault_record
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts.node_faults import CONTROL_PLANE, Fault, Kind
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.operations.faults import node_faults

from . import waiting
from .access import Access
from .forms import Selector, invalid, selector_of, with_usage

RECOVERY_S: Final = 120.0
"""How long a healed node may take to become Ready."""

_READINESS_TAINTS: Final = (well_known.NOT_READY, well_known.UNREACHABLE)


class _Cluster(Protocol):
    spec: ClusterSpec | None
    is_closed: bool

    def run(self, work: Coroutine[Any, Any, None]) -> None: ...

    async def access(self) -> Access: ...


@with_usage
class Nodes:
    """Makes a cluster's nodes fail: `pyb.nodes`.

    Each method takes the names of nodes, or a label `selector`. It returns once the change holds,
    which is before Kubernetes notices it. A fault that cannot be complete raises ClusterError.
    """

    def __init__(self, cluster: _Cluster) -> None:
        self._cluster = cluster
        self._caused: list[Fault] = []
        """The faults since the last teardown of their test or fixture, even if they are healed."""
        self._unclaimed: list[Fault] = []

    def stop(self, *names: str, selector: Selector = "") -> NodeFault:
        """Cut the power of nodes. When they are healed, they come back as after a reboot."""
        __tracebackhide__ = True
        return self._inject(Kind.STOP, names, selector)

    def pause(self, *names: str, selector: Selector = "") -> NodeFault:
        """Freeze nodes with their pods. When they are healed, everything continues."""
        __tracebackhide__ = True
        return self._inject(Kind.PAUSE, names, selector)

    def isolate(
        self, *names: str, selector: Selector = "", from_: str | Sequence[str] | None = None
    ) -> NodeFault:
        """Cut nodes off. They keep running, and reach only each other.

        With `from_`, they are cut only from those nodes, or from `"control-plane"`.
        """
        __tracebackhide__ = True
        if from_ is None:
            return self._inject(Kind.ISOLATE, names, selector)
        peers = _node_names("from_", from_ if isinstance(from_, list | tuple) else [from_])
        if not peers:
            raise invalid("from_", from_, 'must name nodes or "control-plane", or be left out')
        return self._inject(Kind.ISOLATE, names, selector, peers)

    def heal(self, *names: str, selector: Selector = "") -> list[str]:
        """End the faults of some nodes, or all faults. Return the nodes that had any."""
        __tracebackhide__ = True
        return node_faults.heal(self._spec(), _node_names("name", names), selector_of(selector))

    def _spec(self) -> ClusterSpec:
        __tracebackhide__ = True
        if self._cluster.is_closed:  # it may be serving another test by now
            raise ClusterError("this cluster has been closed")
        if self._cluster.spec is None:
            raise ValueError(
                "nodes: needs a cluster that runs directly on this machine; for any other, run"
                " `pybernetes node`"
            )
        return self._cluster.spec

    def _inject(
        self, kind: Kind, names: Sequence[str], selector: Selector, peers: Sequence[str] = ()
    ) -> NodeFault:
        __tracebackhide__ = True
        spec = self._spec()
        new: list[Fault] = []
        try:
            chosen = node_faults.inject(
                spec, kind, _node_names("name", names), selector_of(selector), peers, new.append
            )
        except ClusterError as error:
            raise error.with_traceback(None) from None  # hide internal frames from the test
        finally:  # an interrupted call may have recorded its fault
            self._caused += new
            self._unclaimed += new
        return NodeFault(chosen, partial(self._end, new))

    def claim(self) -> Callable[[], None] | None:
        """For the plugin: return the teardown of the faults since the last call, if any."""
        faults = self._unclaimed
        self._unclaimed = []
        return partial(self._tear_down, faults) if faults else None

    def describe_healed(self) -> list[str]:
        """For the plugin: return a line for each fault that a running test has ended already."""
        if not self._caused or self._cluster.is_closed:
            return []
        active_ids = {fault.id for fault in fault_record.read(self._spec()).faults}
        return [
            f"Fault, healed before this report: {fault.describe()} at {fault.since}."
            for fault in self._caused
            if fault.id not in active_ids
        ]

    def close(self, *, waits: bool) -> None:
        """For the plugin: heal all faults that this object has caused, and perhaps wait."""
        if self._caused:
            self._tear_down([*self._caused], waits=waits)

    def _tear_down(self, faults: Collection[Fault], *, waits: bool = True) -> None:
        """End some faults. With `waits`, return only once their nodes can run pods."""
        self._caused = [fault for fault in self._caused if fault not in faults]
        if self._cluster.is_closed:
            return
        self._end(faults)
        if waits:
            remaining = fault_record.read(self._spec())
            names = {name for fault in faults for name in fault.nodes}
            connected = {name for name in names if not remaining.is_cut(name, CONTROL_PLANE)}
            self._cluster.run(self._recover(connected))

    def _end(self, faults: Collection[Fault]) -> None:
        __tracebackhide__ = True
        node_faults.end(self._spec(), faults)

    async def _recover(self, names: Collection[str]) -> None:
        client = (await self._cluster.access()).client
        for name in sorted(names):
            node = await waiting.wait(
                client, Node.resource, name, "", _has_recovered, "Ready after healing", RECOVERY_S
            )
            await _return_to_service(client, name, node)


class NodeFault:
    """The nodes of one fault. As a context manager, it ends the fault on exit."""

    def __init__(self, names: list[str], heal: Callable[[], None]) -> None:
        self.names = names
        """The names of the nodes."""
        self._heal = heal

    def heal(self) -> None:
        """End this fault. The nodes keep any other fault that they have."""
        __tracebackhide__ = True
        self._heal()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.heal()


@with_usage
class AsyncNodes:
    """The methods of `Nodes` as coroutines: `async with await pyb.aio.nodes.stop(…)`."""

    def __init__(self, blocking: Nodes) -> None:
        self._blocking = blocking

    async def stop(self, *names: str, selector: Selector = "") -> AsyncNodeFault:
        """Cut the power of nodes, like `Nodes.stop`."""
        __tracebackhide__ = True
        fault = await asyncio.to_thread(self._blocking.stop, *names, selector=selector)
        return AsyncNodeFault(fault)

    async def pause(self, *names: str, selector: Selector = "") -> AsyncNodeFault:
        """Freeze nodes, like `Nodes.pause`."""
        __tracebackhide__ = True
        fault = await asyncio.to_thread(self._blocking.pause, *names, selector=selector)
        return AsyncNodeFault(fault)

    async def isolate(
        self, *names: str, selector: Selector = "", from_: str | Sequence[str] | None = None
    ) -> AsyncNodeFault:
        """Cut nodes off, like `Nodes.isolate`."""
        __tracebackhide__ = True
        isolate = partial(self._blocking.isolate, *names, selector=selector, from_=from_)
        return AsyncNodeFault(await asyncio.to_thread(isolate))

    async def heal(self, *names: str, selector: Selector = "") -> list[str]:
        """End the faults of some nodes, or all faults, like `Nodes.heal`."""
        __tracebackhide__ = True
        return await asyncio.to_thread(self._blocking.heal, *names, selector=selector)


class AsyncNodeFault:
    """Like `NodeFault`, for `await` and `async with`."""

    def __init__(self, blocking: NodeFault) -> None:
        self.names = blocking.names
        """The names of the nodes."""
        self._blocking = blocking

    async def heal(self) -> None:
        """End this fault. The nodes keep any other fault that they have."""
        __tracebackhide__ = True
        await asyncio.to_thread(self._blocking.heal)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.heal()


def _node_names(argument: str, values: Sequence[object]) -> list[str]:
    """Return the names in `"node-2"` or `"node/node-2"`. Raises ValueError."""
    names = []
    for value in values:
        if not isinstance(value, str) or not value or "=" in value:
            advice = 'must name a node; unpack a list with *, and pass labels as selector="zone=b"'
            raise invalid(argument, value, advice)
        names.append(value.removeprefix("node/"))
    return names


def _taints_of(node: Json) -> list[Json]:
    return list(node.get("spec", {}).get("taints", ()))


def _has_recovered(node: Json | None) -> bool:
    if node is None:  # the test has deleted it
        return True
    has_readiness_taint = any(taint["key"] in _READINESS_TAINTS for taint in _taints_of(node))
    return waiting.predicate_for("Ready")(node) and not has_readiness_taint


async def _return_to_service(client: ObjectsClient, name: str, node: Json) -> None:
    """Remove the out-of-service taint, which no controller does once a node is back."""
    taints = _taints_of(node)
    remaining = [taint for taint in taints if taint["key"] != well_known.OUT_OF_SERVICE]
    if remaining != taints:
        await client.patch_raw(Node.resource, name, {"spec": {"taints": remaining}})
