"""Reads a snapshot once: of all objects that the caller may list, or of those related to one."""

import asyncio
from collections.abc import Collection, Coroutine, Iterable, Iterator
from contextlib import aclosing, contextmanager, suppress
from typing import Any, Final

from pybernetes.api.core_v1 import (
    Event,
    Namespace,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
)
from pybernetes.api.networking_v1 import IngressClass, NetworkPolicy
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.services.proxy.core.policy.model import GATEWAY

from .core.findings import Ref, resource_name
from .core.snapshot import FIELD_SELECTORS, KINDS, Snapshot
from .evidence import FORBIDDEN, Gap

NAMESPACED: Final = tuple(each for each in KINDS if each.resource.namespaced)
CLASSES: Final[tuple[type[Any], ...]] = (StorageClass, IngressClass)
GETS_MAX: Final = 50
"""The maximum number of individual GETs; beyond it, one list is cheaper."""
NAMESPACES_SHOWN: Final = 5
_FATAL: Final = (errors.Unauthorized, errors.Unavailable, errors.Timeout)
"""Errors that abort the diagnosis; any other error affects one resource and is recorded as
a gap.
"""


async def run_concurrently(work: Iterable[Coroutine[Any, Any, None]]) -> None:
    """Run calls concurrently. The first ApiError cancels the others, and is raised on its own."""
    failures = []

    async def run(call: Coroutine[Any, Any, None]) -> None:
        try:
            await call
        except errors.ApiError as error:
            failures.append(error)
            for each in tasks:
                if each is not asyncio.current_task():
                    each.cancel()

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(run(each)) for each in work]
    if failures:
        raise failures[0]


class Reader:
    """Fills one snapshot. Its methods raise ApiError if the API server is unusable."""

    def __init__(self, client: ObjectsClient) -> None:
        self.snapshot = Snapshot()
        self._client = client
        self._failures: dict[type[Any], errors.ApiError] = {}
        self._read_in: dict[type[Any], set[str]] = {}

    async def cluster(self, own_namespace: str) -> None:
        """Read all kinds. Kinds that are forbidden cluster-wide are read namespace by namespace.

        For a user who may not list namespaces, only `own_namespace` is tried.
        """
        await run_concurrently(self._list(each) for each in KINDS)
        names = [each.metadata.name for each in self.snapshot.list(Namespace)] or [own_namespace]
        refused = [
            item for item in NAMESPACED if isinstance(self._failures.get(item), errors.Forbidden)
        ]
        for name in names:
            await run_concurrently(self._list(kind, name) for kind in refused)
        for kind in refused:
            if self.snapshot.has_read(Namespace) and len(self._read_in.get(kind, ())) == len(names):
                del self._failures[kind]
        self._finish()

    async def namespace(self, name: str) -> None:
        """Read a namespace, and the cluster-scoped objects that can explain its problems."""
        lists = [self._list(each, name) for each in (*NAMESPACED, *CLASSES)]
        await run_concurrently([*lists, self._get(Namespace, [name])])
        snapshot = self.snapshot
        pods = [
            *snapshot.suspect_pods(),
            *(item for item in snapshot.terminating() if type(item) is Pod),
        ]
        work = []
        # a node may not enforce the policies, or they may block the gateway
        if snapshot.list(NetworkPolicy):
            pods += snapshot.list(Pod)
            work.append(self._get(Namespace, [GATEWAY.namespace]))
        work.append(self._nodes({each.spec.node_name for each in pods}))
        if any(each.status.phase != "Bound" for each in snapshot.list(PersistentVolumeClaim)):
            work.append(self._list(PersistentVolume))
        await run_concurrently(work)
        self._finish()

    async def around(self, ref: Ref) -> None:
        """Read the objects that can explain the problems of one object."""
        if ref.namespace or ref.resource == "namespaces":
            await self.namespace(ref.namespace or ref.name)
            return
        work = [self._list(Event, selector=f"involvedObject.kind={ref.kind}")]
        if ref.resource == "nodes":
            work.append(self._list(Pod, selector=f"spec.nodeName={ref.name}"))
        await run_concurrently(work)
        self._finish()

    def require_any(self) -> None:
        """Raise the error for pods if no namespaced resource could be listed."""
        if not any(each in self._read_in for each in NAMESPACED):
            raise self._failures[Pod]

    def gaps(self) -> list[Gap]:
        """Return the resources that were not read, or only in some namespaces."""
        gap_list = []
        for kind, error in self._failures.items():
            gap = Gap.of(resource_name(kind.resource), error)
            if gap.reason == FORBIDDEN and (names := sorted(self._read_in.get(kind, ()))):
                name_list = ", ".join(names[:NAMESPACES_SHOWN])
                if (more := len(names) - NAMESPACES_SHOWN) > 0:
                    name_list += f" and {more} more"
                gap = gap._replace(reason=f"only read in namespace {name_list}")
            gap_list.append(gap)
        return sorted(gap_list)

    async def _list(self, kind: type[Any], namespace: str = "", selector: str = "") -> None:
        fields = ",".join(filter(None, (FIELD_SELECTORS.get(kind), selector)))
        with self._reading(kind):
            response = await self._client.list(kind, namespace, field_selector=fields)
            for each in response.items:
                self.snapshot.put(each)
            if not selector:
                self.snapshot.mark_read(kind, namespace)
                self._read_in.setdefault(kind, set()).add(namespace)

    async def _nodes(self, names: set[str]) -> None:
        """Read the nodes of the given pods.

        For an unscheduled pod, read all nodes if there are few.
        """
        if "" in names:
            with self._reading(Node):
                async with aclosing(self._client.pages(Node, limit=GETS_MAX + 1)) as pages:
                    async for page in pages:
                        for each in page.items:
                            self.snapshot.put(each)
                        if len(self.snapshot.list(Node)) > GETS_MAX:
                            break
                    else:
                        self.snapshot.mark_read(Node)
                        return
        await self._get(Node, names - {""})

    async def _get(self, kind: type[Any], names: Collection[str]) -> None:
        """Read some cluster-scoped objects, if they exist."""

        async def get(name: str) -> None:
            with suppress(errors.NotFound):
                self.snapshot.put(await self._client.get(kind, name))

        with self._reading(kind):
            await (self._list(kind) if len(names) > GETS_MAX else run_concurrently(map(get, names)))

    @contextmanager
    def _reading(self, kind: type[Any]) -> Iterator[None]:
        try:
            yield
        except _FATAL:
            raise
        except errors.ApiError as error:
            self._failures[kind] = error

    def _finish(self) -> None:
        for kind in self._failures.keys() - self._read_in.keys():
            self.snapshot.mark_unreadable(kind)
