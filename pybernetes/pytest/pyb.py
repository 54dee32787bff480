"""The `pyb` fixture's API: `Pyb` is blocking, `AsyncPyb` is asynchronous."""

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import wraps
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, overload

from pybernetes.client.kinds import T
from pybernetes.machinery.resource import Json

from .clusters import Cluster
from .namespace import WAIT_S, Namespace

P = ParamSpec("P")
R = TypeVar("R")
Method = Callable[Concatenate[Namespace, P], Coroutine[Any, Any, R]]


def _blocking(method: Method[P, R]) -> Callable[Concatenate["Pyb", P], R]:
    @wraps(method)
    def call(self: "Pyb", /, *args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        return self.cluster.run(method(self._operations, *args, **kwargs))

    return call


def _awaited(method: Method[P, R]) -> Callable[Concatenate["AsyncPyb", P], Awaitable[R]]:
    @wraps(method)
    async def call(self: "AsyncPyb", /, *args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        return await self.cluster.arun(method(self._operations, *args, **kwargs))

    return call


class _Common:
    """The properties shared by `Pyb` and `AsyncPyb`."""

    def __init__(self, of: Namespace) -> None:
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


class AsyncPyb(_Common):
    """The methods of `Pyb` as coroutines, which run on any asyncio loop without blocking it."""

    @overload
    async def get(self, kind: type[T], name: str) -> T: ...
    @overload
    async def get(self, kind: str, name: str) -> Json: ...
    async def get(self, kind: Any, name: str) -> Any:
        """Return an object, like `Pyb.get`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self._operations.get(kind, name))

    @overload
    async def list(self, kind: type[T], selector: str = "") -> Sequence[T]: ...
    @overload
    async def list(self, kind: str, selector: str = "") -> Sequence[Json]: ...
    async def list(self, kind: Any, selector: str = "") -> Any:
        """Return the objects of a kind, like `Pyb.list`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self._operations.list(kind, selector))

    @overload
    async def wait(
        self,
        kind: type[T],
        name: str,
        until: str | Callable[[T], object],
        *,
        timeout_s: float = ...,
    ) -> T: ...
    @overload
    async def wait(
        self, kind: str, name: str, until: str | Callable[[Json], object], *, timeout_s: float = ...
    ) -> Json: ...
    async def wait(self, kind: Any, name: str, until: Any, *, timeout_s: float = WAIT_S) -> Any:
        """Wait until an object meets a condition and return it, like `Pyb.wait`."""
        __tracebackhide__ = True
        return await self.cluster.arun(self._operations.wait(kind, name, until, timeout_s))

    apply = _awaited(Namespace.apply)
    delete = _awaited(Namespace.delete)
    settle = _awaited(Namespace.settle)
    logs = _awaited(Namespace.logs)
    exec = _awaited(Namespace.exec)
    kubectl = _awaited(Namespace.kubectl)
    address = _awaited(Namespace.address)
    kubeconfig_of = _awaited(Namespace.kubeconfig_of)


class Pyb(_Common):
    """One namespace of a cluster, with the operations that a test needs.

    As a context manager, it deletes the namespace on exit; the fixture does that itself.
    """

    @property
    def aio(self) -> AsyncPyb:
        """The async API, for tests that have an event loop: `await pyb.aio.get(…)`."""
        return AsyncPyb(self._operations)

    @overload
    def get(self, kind: type[T], name: str) -> T: ...
    @overload
    def get(self, kind: str, name: str) -> Json: ...
    def get(self, kind: Any, name: str) -> Any:
        """Return an object. Raises NotFound.

        If `kind` is a Struct of `pybernetes.api`, the result has that type. If it is a name that
        kubectl accepts (`"deployment"`, `"deploy"`), the result is a plain dict.
        """
        __tracebackhide__ = True
        return self.cluster.run(self._operations.get(kind, name))

    @overload
    def list(self, kind: type[T], selector: str = "") -> Sequence[T]: ...
    @overload
    def list(self, kind: str, selector: str = "") -> Sequence[Json]: ...
    def list(self, kind: Any, selector: str = "") -> Any:
        """Return all objects of a kind, or those whose labels match a selector."""
        __tracebackhide__ = True
        return self.cluster.run(self._operations.list(kind, selector))

    @overload
    def wait(
        self,
        kind: type[T],
        name: str,
        until: str | Callable[[T], object],
        *,
        timeout_s: float = ...,
    ) -> T: ...
    @overload
    def wait(
        self, kind: str, name: str, until: str | Callable[[Json], object], *, timeout_s: float = ...
    ) -> Json: ...
    def wait(self, kind: Any, name: str, until: Any, *, timeout_s: float = WAIT_S) -> Any:
        """Wait until an object meets a condition, and return it.

        `until` is a condition (`"Available"`, `"Ready=False"`), `"create"`, `"delete"`, or a
        predicate on the object. Raises AssertionError with the last state seen and the events.
        """
        __tracebackhide__ = True
        return self.cluster.run(self._operations.wait(kind, name, until, timeout_s))

    apply = _blocking(Namespace.apply)
    delete = _blocking(Namespace.delete)
    settle = _blocking(Namespace.settle)
    logs = _blocking(Namespace.logs)
    exec = _blocking(Namespace.exec)
    kubectl = _blocking(Namespace.kubectl)
    address = _blocking(Namespace.address)
    kubeconfig_of = _blocking(Namespace.kubeconfig_of)
    close = _blocking(Namespace.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        _type: type[BaseException] | None,
        _error: BaseException | None,
        _traceback: TracebackType | None,
    ) -> None:
        self.close()
