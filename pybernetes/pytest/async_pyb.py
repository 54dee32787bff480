"""`pyb.aio`: the methods of `Pyb` as coroutines."""

from collections.abc import Awaitable, Callable, Sequence
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, overload

from pybernetes.client.kinds import T
from pybernetes.machinery.resource import Json

from . import explore, images, operators
from .clock import AsyncClock
from .forms import Selector, with_usage
from .namespace import WAIT_S, Namespace
from .pyb_base import Method, P, PybBase, R, Until

if TYPE_CHECKING:
    from pybernetes.testbed.snapshot import Snapshot

    from .nodes import AsyncNodes
    from .pods import AsyncPods


def _async_method(method: Method[P, R]) -> Callable[Concatenate["AsyncPyb", P], Awaitable[R]]:
    """Turn a coroutine of `Namespace` into a method of `AsyncPyb`."""

    @wraps(method)
    async def call(self: "AsyncPyb", /, *args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        return await self.cluster.arun(method(self._operations, *args, **kwargs))

    return call


@with_usage  # a call with wrong arguments then shows the method's parameters
class AsyncPyb(PybBase):
    """The methods of `Pyb` as coroutines, which run on any asyncio loop without blocking it."""

    @property
    def clock(self) -> AsyncClock:
        """The cluster's time, like `Pyb.clock`."""
        return AsyncClock(self.cluster.clock)

    @property
    def nodes(self) -> "AsyncNodes":
        """Makes nodes fail, like `Pyb.nodes`."""
        from .nodes import AsyncNodes

        return AsyncNodes(self.cluster.nodes)

    @property
    def pods(self) -> "AsyncPods":
        """Controls fake pods, like `Pyb.pods`."""
        from .pods import AsyncPods

        return AsyncPods(self._operations)

    @overload
    async def get(self, kind: type[T], name: str) -> T: ...
    @overload
    async def get(self, kind: str, name: str = "") -> Json: ...
    async def get(self, kind: Any, name: str = "") -> Any:
        """Return an object, like `Pyb.get`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self._operations.get(kind, name))

    @overload
    async def list(self, kind: type[T], selector: Selector = "") -> Sequence[T]: ...
    @overload
    async def list(self, kind: str, selector: Selector = "") -> Sequence[Json]: ...
    async def list(self, kind: Any, selector: Selector = "") -> Any:
        """Return the objects of a kind, like `Pyb.list`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self._operations.list(kind, selector))

    @overload
    async def wait(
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

    apply = _async_method(Namespace.apply)
    patch = _async_method(Namespace.patch)
    delete = _async_method(Namespace.delete)
    settle = _async_method(Namespace.settle)
    logs = _async_method(Namespace.logs)
    exec = _async_method(Namespace.exec)
    kubectl = _async_method(Namespace.kubectl)
    helm = _async_method(Namespace.helm)
    build = _async_method(images.build)
    load = _async_method(images.load)
    operator = _async_method(operators.async_operator)
    explore = _async_method(explore.explore)
    address = _async_method(Namespace.address)
    kubeconfig_of = _async_method(Namespace.kubeconfig_of)
