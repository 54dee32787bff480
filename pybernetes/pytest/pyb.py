"""The fixtures' API: a `Cluster`, and its namespaces as `Pyb` (blocking) or `AsyncPyb`.

`Pyb` and `AsyncPyb` only pass each call to a coroutine of `Namespace`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack
from dataclasses import replace
from pathlib import Path
from secrets import token_hex
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, overload

from pybernetes.client.kinds import Kind
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component import clock as clocks
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from pybernetes.operations.faults import service_faults
from pybernetes.testbed.operator import settle

from . import explore, images, in_docker, operators, settling, teardown
from .access import Access
from .background import Background, run_while_alive
from .clock import IN_TEST_PROCESS, AsyncClock, Clock
from .event_reader import EventReader
from .faults import Faults, Requests
from .forms import Selector, seconds, with_usage
from .methods import async_method, blocking_method
from .namespace import SETTLE_S, WAIT_S, Namespace
from .nodes import AsyncNodes, Nodes
from .run_images import RunImages
from .summary import Summary

if TYPE_CHECKING:
    from pybernetes.client.settle import Components
    from pybernetes.testbed.snapshot import Snapshot

    from .pods import AsyncPods, Pods

type Until[R] = str | Callable[[R], object]


TEST_ERRORS = (ApiError, AssertionError, ClusterError, LookupError, ValueError)
"""Errors that tests cause, shown without internal frames; others keep their full traceback."""


class Cluster:
    """A running cluster. As a context manager, it is stopped on exit."""

    def __init__(
        self,
        kubeconfig: Path,
        directory: Path,
        background: Background,
        *,
        spec: ClusterSpec | None = None,
        life: asyncio.Task[None] | None = None,
        end: Callable[[], Awaitable[None]] | None = None,
        container: str = "",
        clock: clocks.Clock | None = None,
        summary: Summary | None = None,
        images: RunImages | None = None,
        annotations: Mapping[str, str] = {},
    ) -> None:
        """Wrap a running cluster; tests get one from `pyb_cluster` or `pyb_factory`.

        `life` completes when the cluster has stopped for any reason; `end` stops the cluster.
        Each new namespace gets the `annotations`.
        """
        self.kubeconfig = kubeconfig
        """The administrator's kubeconfig."""
        self.directory = directory
        """A scratch directory for generated kubeconfigs and failure artifacts."""
        self.spec = spec
        """The cluster's ports and directories; None if it does not run on this machine."""
        self.container = container
        """For a cluster in Docker, the name of its container."""
        self._background = background
        self._life = life
        self._clock = clock
        self._end = end
        self.is_temporary = end is not None
        """Whether the cluster ends with this run."""
        self._annotations = annotations
        self._exit_stack = AsyncExitStack()
        self._access: Access | None = None
        self._components: Components | None = None
        self.operators: list[teardown.StartedOperator] = []
        self.event_reader = EventReader(summary or Summary(), spec, self.access, self._exit_stack)
        self.nodes = Nodes(self)
        """Stops, pauses, isolates and heals nodes with their pods."""
        self.run_images = images or RunImages()
        self.is_closed = False

    def namespace(self, name: str = "test") -> Pyb:
        """Create a namespace whose name starts with `name`, and return a `Pyb` for it.

        As a context manager, the result deletes the namespace on exit.
        """
        access = self.run(self.access())
        return Pyb(Namespace(self, *self.run(access.create_namespace(name, self._annotations))))

    def in_namespace(self, name: str) -> Pyb:
        """Return a `Pyb` for an existing namespace. Raises NotFound."""
        __tracebackhide__ = True
        pyb = Pyb(Namespace(self, name))
        pyb.get("namespaces", name)
        return pyb

    def settle(self, timeout_s: float | str = SETTLE_S) -> None:
        """Wait until the cluster has no pending work, like `Pyb.settle`."""
        __tracebackhide__ = True
        self.run(self.all_settled(seconds(timeout_s)))

    async def all_settled(self, timeout_s: float) -> None:
        """The coroutine behind `settle`; await it only through `run` or `arun`."""
        await settle([started.operator for started in self.operators], self.settled, timeout_s)

    async def settled(self, timeout_s: float, *, ignore_blocked: bool = False) -> None:
        """Like `all_settled`, without the operators; await it only through `run` or `arun`."""
        if self.container:
            return await asyncio.to_thread(in_docker.settle, self.container, timeout_s)
        if self.spec is None:
            raise ValueError("settle: requires a cluster that is running on this machine")
        if self._components is None:
            self._components = await settling.components_of(self.spec, self._exit_stack)
        await settling.settle(self._components, timeout_s, ignore_blocked=ignore_blocked)

    async def snapshot_in(
        self, namespace: str, verb: str = "snapshot", *, volumes: bool = False
    ) -> "Snapshot":
        """The coroutine behind `Pyb.snapshot`; await it only through `run` or `arun`."""
        is_dedicated = self._life is not None
        if self.spec is None or not (is_dedicated or volumes):
            advice = ". Any local cluster allows volumes=True" if verb == "snapshot" else ""
            raise ValueError(f"{verb}: needs {IN_TEST_PROCESS}{advice}")
        from pybernetes.testbed.snapshot import take

        await self.all_settled(SETTLE_S)
        file = self.directory / f"snapshot-{token_hex(8)}.tar" if volumes else None
        return replace(await take(self.spec, namespace, file), is_in_process=is_dedicated)

    def kill(self, name: str) -> None:
        """Kill a process, named as in `pybernetes status` or `"supervisor"`, with SIGKILL.

        The supervisor restarts a service at once; `resume("supervisor")` replaces the supervisor.
        Killing a node's agent leaves its pods running; `nodes.stop` takes them down too.
        """
        __tracebackhide__ = True
        spec = self._require_process_spec("kill")
        service_faults.wait_running(spec, name)
        service_faults.kill(spec, name)

    def pause(self, name: str) -> AbstractContextManager[object]:
        """Freeze a process until `resume` is called, or until the end of a `with` block.

        Pausing a node's agent leaves its pods running; `nodes.pause` freezes them too.
        """
        __tracebackhide__ = True
        spec = self._require_process_spec("pause")
        service_faults.wait_running(spec, name)
        service_faults.pause(spec, name)
        block = ExitStack()
        block.callback(self.resume, name)
        return block

    def resume(self, name: str) -> None:
        """Resume a paused process."""
        __tracebackhide__ = True
        service_faults.resume(self._require_process_spec("resume"), name)

    def _require_process_spec(self, verb: str) -> ClusterSpec:
        """Return the spec for signalling processes. `verb` names the caller in the error."""
        __tracebackhide__ = True
        if self.spec is None or self._life is not None:
            raise ValueError(
                f"{verb}: needs a cluster of separate processes on this machine: the shared one,"
                " or pyb_factory.in_processes()"
            )
        return self.spec

    @property
    def clock(self) -> Clock:
        """The time of a dedicated cluster. Raises ValueError for any other."""
        __tracebackhide__ = True
        return Clock(self, self._clock)

    @property
    def authority(self) -> Path | None:
        """The directory of the CA that signs client certificates, if it is available."""
        return None if self.spec is None else self.spec.pki

    async def access(self) -> Access:
        """Return the shared client connection; await it only through `run` or `arun`."""
        if self._access is None:
            self._access = await Access.open(self.kubeconfig, self._exit_stack)
        return self._access

    def run[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine on the client's thread and return its result.

        Raises ClusterError if the cluster stops meanwhile.
        """
        __tracebackhide__ = True
        try:
            return self._background.run(self._while_alive(work))
        except TEST_ERRORS as error:
            raise error.with_traceback(None) from None  # hide internal frames from the test

    async def arun[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Like `run`, without blocking the caller's event loop."""
        __tracebackhide__ = True
        try:
            return await self._background.arun(self._while_alive(work))
        except TEST_ERRORS as error:
            raise error.with_traceback(None) from None

    async def _while_alive[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Await `work`, but fail as soon as an in-process cluster stops."""
        if self._life is None:
            return await work
        if self.is_closed:  # it may be serving another test by now
            work.close()
            raise ClusterError("this cluster has been closed")
        if self._clock is not None:
            clocks.use_cluster_clock(self._clock)  # for diagnoses and snapshots
        return await run_while_alive(work, self._life)

    def close(self) -> None:
        """Stop the cluster. Raises ClusterError if it had crashed."""
        try:
            if self._life is None or not self._life.done():
                self.nodes.close(waits=self._end is None)  # only if the cluster stays up
        finally:
            self._background.run(self._close())

    async def _close(self) -> None:
        has_crashed = self._life is not None and self._life.done()
        try:
            if self._end is not None and not has_crashed:
                await self.event_reader.read_cluster()
        finally:
            await self._stop()

    async def _stop(self) -> None:
        self.is_closed = True
        for started in self.operators:
            self._exit_stack.push_async_callback(started.exit_stack.aclose)  # stops the operator
        await self._exit_stack.aclose()
        if self._end is not None:
            end = self._end
            self._end = None
            await end()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        _type: type[BaseException] | None,
        _error: BaseException | None,
        _traceback: TracebackType | None,
    ) -> None:
        self.close()


class _Common:
    """The properties shared by `Pyb` and `AsyncPyb`."""

    def __init__(self, of: Namespace[Cluster]) -> None:
        self._operations = of

    @property
    def cluster(self) -> Cluster:
        """The cluster that contains the namespace."""
        return self._operations.cluster

    @property
    def namespace(self) -> str:
        """The name of the namespace."""
        return self._operations.name

    @property
    def kubeconfig(self) -> Path:
        """The path of an administrator kubeconfig that defaults to this namespace."""
        return self._operations.kubeconfig

    @property
    def faults(self) -> Faults:
        """Makes the requests and watches of this namespace's operators fail or wait."""
        return Faults(self._operations)

    @property
    def requests(self) -> Requests:
        """The requests that this namespace's operators have made."""
        return Requests(self._operations)


@with_usage
class AsyncPyb(_Common):
    """The methods of `Pyb` as coroutines, which run on any asyncio loop without blocking it."""

    @property
    def clock(self) -> AsyncClock:
        """The cluster's time, like `Pyb.clock`."""
        return AsyncClock(self.cluster.clock)

    @property
    def nodes(self) -> AsyncNodes:
        """Makes nodes fail, like `Pyb.nodes`."""
        return AsyncNodes(self.cluster.nodes)

    @property
    def pods(self) -> "AsyncPods":
        """Controls fake pods, like `Pyb.pods`."""
        from .pods import AsyncPods

        return AsyncPods(self._operations)

    @overload
    async def get[T: Kind](self, kind: type[T], name: str) -> T: ...
    @overload
    async def get(self, kind: str, name: str = "") -> Json: ...
    async def get(self, kind: Any, name: str = "") -> Any:
        """Return an object, like `Pyb.get`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self._operations.get(kind, name))

    @overload
    async def list[T: Kind](self, kind: type[T], selector: Selector = "") -> Sequence[T]: ...
    @overload
    async def list(self, kind: str, selector: Selector = "") -> Sequence[Json]: ...
    async def list(self, kind: Any, selector: Selector = "") -> Any:
        """Return the objects of a kind, like `Pyb.list`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self._operations.list(kind, selector))

    @overload
    async def wait[T: Kind](
        self, kind: type[T], name: str, until: Until[T], *, timeout_s: float | str = ...
    ) -> T: ...
    @overload
    async def wait(
        self,
        kind: str,
        name: Until[Json] = "",
        until: Until[Json] = "",
        *,
        timeout_s: float | str = ...,
    ) -> Json: ...
    async def wait(
        self, kind: Any, name: Any = "", until: Any = "", *, timeout_s: float | str = WAIT_S
    ) -> Any:
        """Wait until an object meets a condition and return it, like `Pyb.wait`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self._operations.wait(kind, name, until, timeout_s))

    async def snapshot(self, *, volumes: bool = False) -> "Snapshot":
        """Return a copy of the cluster's objects, like `Pyb.snapshot`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self.cluster.snapshot_in(self.namespace, volumes=volumes))

    apply = async_method(Namespace.apply)
    patch = async_method(Namespace.patch)
    delete = async_method(Namespace.delete)
    settle = async_method(Namespace.settle)
    logs = async_method(Namespace.logs)
    exec = async_method(Namespace.exec)
    kubectl = async_method(Namespace.kubectl)
    helm = async_method(Namespace.helm)
    build = async_method(images.build)
    load = async_method(images.load)
    operator = async_method(operators.async_operator)
    explore = async_method(explore.explore)
    address = async_method(Namespace.address)
    kubeconfig_of = async_method(Namespace.kubeconfig_of)


@with_usage
class Pyb(_Common):
    """One namespace of a cluster, with the operations that a test needs.

    As a context manager, it deletes the namespace on exit; the fixture does that itself.
    """

    @property
    def aio(self) -> AsyncPyb:
        """The async API, for tests that have an event loop: `await pyb.aio.get(…)`."""
        return AsyncPyb(self._operations)

    @property
    def clock(self) -> Clock:
        """The time of a dedicated cluster: `pyb.clock.advance("10m")`."""
        return self.cluster.clock

    @property
    def nodes(self) -> Nodes:
        """Makes the cluster's nodes fail: `with pyb.nodes.stop("node-2"):`."""
        return self.cluster.nodes

    @property
    def pods(self) -> "Pods":
        """Decides when the pods of `runtime="fake"` become ready, fail or exit."""
        from .pods import Pods

        return Pods(self._operations)

    @overload
    def get[T: Kind](self, kind: type[T], name: str) -> T: ...
    @overload
    def get(self, kind: str, name: str = "") -> Json: ...
    def get(self, kind: Any, name: str = "") -> Any:
        """Return an object. Raises NotFound.

        If `kind` is a Struct of `pybernetes.api`, the result has that type. If it is a name that
        kubectl accepts (`"deployment"`, `"deploy"`), the result is a plain dict. Here and in
        the other methods, `"deploy/web"` can replace `kind` and `name`.
        """
        __tracebackhide__ = True
        return self.cluster.run(self._operations.get(kind, name))

    @overload
    def list[T: Kind](self, kind: type[T], selector: Selector = "") -> Sequence[T]: ...
    @overload
    def list(self, kind: str, selector: Selector = "") -> Sequence[Json]: ...
    def list(self, kind: Any, selector: Selector = "") -> Any:
        """Return the objects of a kind, `"pods,svc"` or `"all"` whose labels match a selector."""
        __tracebackhide__ = True
        return self.cluster.run(self._operations.list(kind, selector))

    @overload
    def wait[T: Kind](
        self, kind: type[T], name: str, until: Until[T], *, timeout_s: float | str = ...
    ) -> T: ...
    @overload
    def wait(
        self,
        kind: str,
        name: Until[Json] = "",
        until: Until[Json] = "",
        *,
        timeout_s: float | str = ...,
    ) -> Json: ...
    def wait(
        self, kind: Any, name: Any = "", until: Any = "", *, timeout_s: float | str = WAIT_S
    ) -> Any:
        """Wait until an object meets a condition, and return it.

        `until` is a condition (`"Available"`, `"Ready=False"`), `"create"`, `"delete"`,
        `"jsonpath={.status.phase}=Running"`, or a predicate on the object, which counts as false
        while a field that it reads is missing.
        Raises AssertionError with the last state seen and the events.
        """
        __tracebackhide__ = True
        return self.cluster.run(self._operations.wait(kind, name, until, timeout_s))

    def snapshot(self, *, volumes: bool = False) -> "Snapshot":
        """Settle a dedicated cluster, and return a copy of its objects in all namespaces.

        Return it from a fixture, and name that in `pytest.mark.pybernetes(snapshot=...)`. With
        `volumes`, it also has the PVs' files and the images, and the cluster may be any local one.
        """
        __tracebackhide__ = True
        return self.cluster.run(self.cluster.snapshot_in(self.namespace, volumes=volumes))

    apply = blocking_method(Namespace.apply)
    patch = blocking_method(Namespace.patch)
    delete = blocking_method(Namespace.delete)
    settle = blocking_method(Namespace.settle)
    logs = blocking_method(Namespace.logs)
    exec = blocking_method(Namespace.exec)
    kubectl = blocking_method(Namespace.kubectl)
    helm = blocking_method(Namespace.helm)
    build = blocking_method(images.build)
    load = blocking_method(images.load)
    operator = blocking_method(operators.operator)
    explore = blocking_method(explore.explore)
    address = blocking_method(Namespace.address)
    kubeconfig_of = blocking_method(Namespace.kubeconfig_of)
    close = blocking_method(Namespace.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        error_type: type[BaseException] | None,
        _error: BaseException | None,
        _traceback: TracebackType | None,
    ) -> None:
        try:
            if error_type is None:
                self.faults.clear()  # fails the test if an injected fault never fired
        finally:
            self.close()
