"""`pyb.faults` and `pyb.requests`: what happens to an operator's requests, and what they were.

These classes give a test blocking access to the state of the fault proxy (`testbed/proxy`).

`ActiveFault` is the test's handle on one `Injection`, and `Faults` on the proxy's `core.Faults`.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Protocol, Self
from weakref import WeakKeyDictionary

from pybernetes.machinery.errors import qualified
from pybernetes.machinery.resource import Json
from pybernetes.testbed.core import faults as core
from pybernetes.testbed.core.faults import ANY, Fault, Injection
from pybernetes.testbed.core.requests import SUBRESOURCES, Request, RequestLog

from .access import Access
from .teardown import StartedOperator

WAIT_S = 30.0

_STATE_BY_NAMESPACE: WeakKeyDictionary[object, tuple[core.Faults, RequestLog]] = WeakKeyDictionary()


def faults_and_log(namespace: object) -> tuple[core.Faults, RequestLog]:
    """Return the faults and request log that all operators of one `pyb` namespace share.

    Use them only on the event loop of the proxies.
    """
    return _STATE_BY_NAMESPACE.setdefault(namespace, (core.Faults(), RequestLog()))


class _Cluster(Protocol):
    operators: list[StartedOperator]

    def run[R](self, work: Coroutine[Any, Any, R]) -> R: ...
    async def access(self) -> Access: ...


class _Namespace(Protocol):
    @property
    def cluster(self) -> _Cluster: ...


class _View:
    """Blocking access to state that belongs to the event loop of the proxies."""

    def __init__(self, namespace: _Namespace) -> None:
        self._namespace = namespace
        self._cluster = namespace.cluster
        self._faults, self._log = faults_and_log(namespace)

    def _on_loop[R](self, function: Callable[[], R]) -> R:
        __tracebackhide__ = True

        async def call() -> R:
            return function()

        return self._cluster.run(call())

    async def _canonical_resource(self, resource: str, *, allow_unknown: bool) -> str:
        """Turn a name that kubectl accepts into `PLURAL.GROUP[/SUBRESOURCE]`, as in the log.

        Raises LookupError for an unknown name. With `allow_unknown`, a name that has a group is
        accepted anyway, because the operator may install its CRD.
        """
        if resource == ANY or any(request.target == resource for request in self._log.requests):
            return resource
        name, slash, subresource = resource.partition("/")
        if slash and subresource not in SUBRESOURCES and not allow_unknown:
            raise LookupError(f'{resource}: no subresource "{subresource}" is known')
        try:
            resolved = await (await self._cluster.access()).resource(name)
        except LookupError:
            if allow_unknown and "." in name:
                return resource
            raise
        return qualified(resolved.group, resolved.plural) + slash + subresource


class ActiveFault(_View):
    """A fault that has been set. As a context manager, it is removed on exit."""

    def __init__(self, namespace: _Namespace, state: Injection) -> None:
        super().__init__(namespace)
        self._injection = state

    @property
    def hits(self) -> int:
        """How many requests, watches or watch events the fault has hit."""
        return self._injection.hits

    def wait(self, timeout_s: float = WAIT_S) -> None:
        """Wait until the fault has fired. Raises AssertionError."""
        __tracebackhide__ = True
        self._cluster.run(self._wait(timeout_s))

    async def _wait(self, timeout_s: float) -> None:
        changed = asyncio.Event()
        self._faults.listeners.append(changed.set)
        try:
            async with asyncio.timeout(timeout_s):
                while not self._injection.hits:
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            problem = self._injection.why_not_fired(self._log.requests)
            raise AssertionError(f"after {timeout_s:g} s: {problem}") from None
        finally:
            self._faults.listeners.remove(changed.set)

    def remove(self) -> None:
        """Remove the fault, and release what it holds back.

        Raises AssertionError if it never fired.
        """
        __tracebackhide__ = True
        self.discard()
        injection = self._injection
        requests = self._log.requests
        if injection.was_never_used:
            raise AssertionError(self._on_loop(lambda: injection.why_not_fired(requests)))

    def discard(self) -> None:
        """Like `remove`, for a fault that need not have fired."""
        self._on_loop(lambda: self._faults.remove(self._injection))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        __tracebackhide__ = True
        if error_type is None and not self._injection.is_removed:
            self.remove()
        else:
            self.discard()

    def __repr__(self) -> str:
        return str(self._injection.fault)


class Faults(_View):
    """Sets faults for the operators that `pyb.operator` runs, now or later.

    `verb` is an API verb, `"write"` or `"*"`. `resource` is a name that kubectl accepts, with an
    optional `/subresource`, or `"*"`. `name` and `namespace` are shell patterns. A fault hits
    `times` of the requests that it selects (None: all), beginning with the `occurrence`-th.
    """

    def fail(
        self,
        verb: str,
        resource: str,
        *,
        name: str = "",
        namespace: str = "",
        occurrence: int = 1,
        times: int | None = 1,
        code: int = 500,
    ) -> ActiveFault:
        """Refuse a request with an HTTP status; it does not reach the API server."""
        __tracebackhide__ = True
        return self._add_fault(
            "fail", verb, resource, name, namespace, occurrence, times, code=code
        )

    def lose_response(
        self,
        verb: str,
        resource: str,
        *,
        name: str = "",
        namespace: str = "",
        occurrence: int = 1,
        times: int | None = 1,
    ) -> ActiveFault:
        """Let a request take effect, then cut the operator off without a response."""
        __tracebackhide__ = True
        return self._add_fault("lose_response", verb, resource, name, namespace, occurrence, times)

    def delay(
        self,
        verb: str,
        resource: str,
        *,
        name: str = "",
        namespace: str = "",
        occurrence: int = 1,
        times: int | None = 1,
        seconds: float | None = None,
    ) -> ActiveFault:
        """Hold a request back for `seconds`, or else until the fault is removed."""
        __tracebackhide__ = True
        return self._add_fault(
            "delay", verb, resource, name, namespace, occurrence, times, seconds=seconds
        )

    def kill_before(
        self, verb: str, resource: str, *, name: str = "", namespace: str = "", occurrence: int = 1
    ) -> ActiveFault:
        """Kill the operator when it sends a request, which does not reach the API server."""
        __tracebackhide__ = True
        return self._add_fault("kill_before", verb, resource, name, namespace, occurrence)

    def kill_after(
        self, verb: str, resource: str, *, name: str = "", namespace: str = "", occurrence: int = 1
    ) -> ActiveFault:
        """Kill the operator after a request has taken effect, before it gets the response."""
        __tracebackhide__ = True
        return self._add_fault("kill_after", verb, resource, name, namespace, occurrence)

    def delay_watch(
        self, resource: str, *, namespace: str = "", seconds: float | None = None
    ) -> ActiveFault:
        """Deliver each watch event `seconds` late, or else when the fault is removed."""
        __tracebackhide__ = True
        return self._add_fault("delay_watch", ANY, resource, namespace=namespace, seconds=seconds)

    def end_watch(self, resource: str, *, namespace: str = "") -> ActiveFault:
        """End the open watches of a resource; if there is none, the next one."""
        __tracebackhide__ = True
        return self._add_fault("end_watch", ANY, resource, namespace=namespace)

    def expire_watch(self, resource: str, *, namespace: str = "") -> ActiveFault:
        """Like `end_watch`, with the error 410 Expired, after which a client must list again."""
        __tracebackhide__ = True
        return self._add_fault("expire_watch", ANY, resource, namespace=namespace)

    def stale_list(
        self, resource: str, *, namespace: str = "", seconds: float | None = None
    ) -> ActiveFault:
        """Return the objects as they are now to the next list with `resourceVersion=0`.

        The watch then catches up after `seconds`, or else when the fault is removed.
        """
        __tracebackhide__ = True
        return self._add_fault("stale_list", ANY, resource, namespace=namespace, seconds=seconds)

    def _add_fault(
        self, action: core.Action, verb: str, resource: str, *arguments: Any, **options: Any
    ) -> ActiveFault:
        """Add a fault.

        The arguments are those of `Fault`, with the resource as the user named it.
        """
        __tracebackhide__ = True

        async def add() -> Injection:
            target = await self._canonical_resource(resource, allow_unknown=True)
            fault = Fault(action, verb, target, *arguments, **options)
            revision = 0
            if action == "stale_list":  # any list tells the cluster's current revision
                rest_client = (await self._cluster.access()).connection.rest
                listed = await rest_client.get("/api/v1/namespaces", {"limit": "1"})
                revision = int(listed["metadata"]["resourceVersion"])
            return self._faults.add(fault, revision)

        return ActiveFault(self._namespace, self._cluster.run(add()))

    def clear(self) -> None:
        """Remove all faults. Raises AssertionError if one of them never fired."""
        __tracebackhide__ = True
        if not self._faults.injections:  # the test may have stopped its cluster
            return
        if problems := self._on_loop(lambda: self._faults.clear(self._log.requests)):
            raise AssertionError("\n".join(problems))


class Requests(_View):
    """The requests of the operators that `pyb.operator` runs, as an iterable of `Request`."""

    def _check_owner(self) -> None:
        """Raise ValueError if another `pyb`, such as a module's, has started all operators.

        Their requests are logged there, so this log would be misleadingly empty.
        """
        __tracebackhide__ = True
        owners = [started.namespace for started in self._cluster.operators]
        if owners and self._namespace not in owners:
            raise ValueError("requests: use those of the Pyb that started the operator")

    def filter(
        self, verb: str = ANY, resource: str = ANY, *, name: str = "", namespace: str = ""
    ) -> list[Request]:
        """Return the requests that a fault with these arguments would select."""
        __tracebackhide__ = True
        target = self._cluster.run(self._canonical_resource(resource, allow_unknown=False))
        if problem := core.selector_problem(verb, target):
            raise ValueError(problem)
        return [request for request in self if core.matches(request, verb, target, name, namespace)]

    def writes(self) -> list[Request]:
        """Return the writes, also refused ones and no-ops, except those of leader election."""
        __tracebackhide__ = True
        return [request for request in self if request.is_write and not request.is_heartbeat]

    def rules(self) -> list[Json]:
        """Return the RBAC rules that allow these requests, as in a Role."""
        self._check_owner()
        return self._on_loop(self._log.rules)

    def clear(self) -> None:
        """Forget the requests so far."""
        self._on_loop(self._log.clear)

    def __iter__(self) -> Iterator[Request]:
        """Raises AssertionError if requests were dropped, rather than give a wrong result."""
        __tracebackhide__ = True
        self._check_owner()
        total, kept = self._on_loop(lambda: (self._log.total, list(self._log.requests)))
        if total > len(kept):
            raise AssertionError(
                f"the operator made {total} requests, and only {len(kept)} are kept;"
                " call pyb.requests.clear() before the part that you want to check"
            )
        return iter(kept)

    def __len__(self) -> int:
        self._check_owner()
        return self._log.total

    def __repr__(self) -> str:
        return "\n".join(map(str, list(self._log.requests))) or "no requests"
