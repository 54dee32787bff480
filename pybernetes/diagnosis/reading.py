"""Reads the objects needed to diagnose a cluster, a namespace or a single object.

The caller's RBAC permissions may not cover everything. A resource that cannot be read does not end
the diagnosis, but becomes a `Gap`.
"""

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
    Service,
)
from pybernetes.api.networking_v1 import Ingress, IngressClass, NetworkPolicy
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.services.proxy.core.policy.model import GATEWAY

from .core import dns, gateway_objects, ingress_problems, volume_nodes
from .core.findings import Ref, resource_name
from .core.node_fit import lacks_resources
from .core.snapshot import FIELD_SELECTORS, KINDS, Snapshot, claims_of
from .evidence import FORBIDDEN, Gap
from .secrets import read_secrets

NAMESPACED: Final = tuple(kind for kind in KINDS if kind.resource.namespaced)
CLASSES: Final[tuple[type[Any], ...]] = (StorageClass, IngressClass)
GETS_MAX: Final = 50
"""The maximum number of individual GETs; beyond it, one list is cheaper."""
NAMESPACES_SHOWN: Final = 5
_FATAL: Final = (errors.Unauthorized, errors.Unavailable, errors.Timeout)
"""The errors that abort the diagnosis. Any other affects one resource, and becomes a gap."""
_UNSCHEDULED: Final = ""
"""The node name of a pod that has no node yet."""


async def run_concurrently(work: Iterable[Coroutine[Any, Any, None]]) -> None:
    """Run calls concurrently. The first ApiError cancels the others, and is raised on its own."""
    failures = []

    async def run(call: Coroutine[Any, Any, None]) -> None:
        try:
            await call
        except errors.ApiError as error:
            failures.append(error)
            for task in tasks:
                if task is not asyncio.current_task():
                    task.cancel()

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(run(call)) for call in work]
    if failures:
        raise failures[0]


class Reader:
    """Fills one snapshot. Its methods raise ApiError if the API server is unusable."""

    def __init__(self, client: ObjectsClient) -> None:
        self.snapshot = Snapshot()
        self._client = client
        self._failures: dict[type[Any], errors.ApiError] = {}
        self._namespaces_listed: dict[type[Any], set[str]] = {}
        """The namespaces in which each kind has been listed; "" stands for all."""
        self._secret_gaps: list[Gap] = []
        """The gaps from reading Secrets. All other gaps are derived from `_failures`."""

    async def read_cluster(self, own_namespace: str) -> None:
        """Read all kinds. Kinds that are forbidden cluster-wide are read namespace by namespace.

        For a user who may not list namespaces, only `own_namespace` is tried.
        """
        gateway_kinds = await self._gateway_kinds()
        await run_concurrently(self._list(kind) for kind in (*KINDS, *gateway_kinds))
        namespaces = [obj.metadata.name for obj in self.snapshot.list(Namespace)] or [own_namespace]
        forbidden_kinds = [
            kind
            for kind in (*NAMESPACED, *gateway_kinds)
            if isinstance(self._failures.get(kind), errors.Forbidden)
        ]
        for namespace in namespaces:
            await run_concurrently(self._list(kind, namespace) for kind in forbidden_kinds)
        # A kind is no gap after all if every namespace is known, and it was listed in each.
        for kind in forbidden_kinds:
            is_read_in_all = len(self._namespaces_listed.get(kind, ())) == len(namespaces)
            if self.snapshot.has_read(Namespace) and is_read_in_all:
                del self._failures[kind]
        await self._read_secrets()
        self._mark_unreadable_kinds()

    async def read_namespace(self, name: str) -> None:
        """Read a namespace, and the cluster-scoped objects that can explain its problems."""
        gateway_kinds = await self._gateway_kinds()
        lists = [self._list(kind, name) for kind in (*NAMESPACED, *CLASSES, *gateway_kinds)]
        await run_concurrently([*lists, self._get_by_name(Namespace, [name])])
        await self._read_related_to_namespace(gateway_kinds)
        await self._read_secrets(name)
        self._mark_unreadable_kinds()

    async def _read_related_to_namespace(self, gateway_kinds: list[type[Any]]) -> None:
        """Read the objects outside the snapshot's namespace that may explain its problems."""
        snapshot = self.snapshot
        work = []
        if snapshot.list(NetworkPolicy):  # it may block the Ingress controller or DNS
            work.append(self._get_by_name(Namespace, [GATEWAY.namespace]))
            work.append(self._read_dns_service())
        if snapshot.list(Ingress):  # it may conflict with another, or use an auth Service elsewhere
            work += (self._list_everywhere_if_allowed(kind) for kind in (Ingress, Service))
        if snapshot.gateway_objects():
            work += (
                self._list_everywhere_if_allowed(kind)
                for kind in gateway_kinds
                if kind.resource.kind == "Gateway"
            )
        work.append(self._read_nodes(self._relevant_node_names()))
        if any(pvc.status.phase != "Bound" for pvc in snapshot.list(PersistentVolumeClaim)):
            work.append(self._list(PersistentVolume))
        await run_concurrently(work)
        await self._read_volumes_of_unscheduled_pods()

    async def _read_volumes_of_unscheduled_pods(self) -> None:
        """Read the PVs of the unscheduled pods, and all nodes if a PV is tied to some."""
        snapshot = self.snapshot
        pods = snapshot.pods_on(_UNSCHEDULED)
        pvcs = (
            snapshot.get(PersistentVolumeClaim, pod.metadata.namespace, name)
            for pod in pods
            for name in claims_of(pod)
        )
        volume_names = {pvc.spec.volume_name for pvc in pvcs if pvc and pvc.spec.volume_name}
        await self._get_by_name(PersistentVolume, volume_names)
        has_tied_volume = any(any(volume_nodes.bound_volumes(snapshot, pod)) for pod in pods)
        if has_tied_volume and not snapshot.has_read(Node):
            await self._list(Node)

    def _relevant_node_names(self) -> set[str]:
        """Return the node names, which can be _UNSCHEDULED, of the pods that may have a problem."""
        snapshot = self.snapshot
        terminating_pods = (obj for obj in snapshot.terminating() if type(obj) is Pod)
        pods = [*snapshot.suspect_pods(), *terminating_pods]
        # For a hostNetwork pod, the nodes of all other such pods matter: one may be using its port.
        if any(pod.spec.host_network for pod in pods):
            pods += (pod for pod in snapshot.list(Pod) if pod.spec.host_network)
        if snapshot.list(NetworkPolicy):  # any pod's node may fail to enforce the policies
            pods += snapshot.list(Pod)
        return {pod.spec.node_name for pod in pods}

    async def read_around(self, ref: Ref) -> None:
        """Read the objects that can explain the problems of one object."""
        if ref.namespace or ref.resource == "namespaces":
            await self.read_namespace(ref.namespace or ref.name)
            return
        work = [self._list(Event, selector=f"involvedObject.kind={ref.kind}")]
        if ref.resource == "nodes":
            work.append(self._list(Pod, selector=f"spec.nodeName={ref.name}"))
        await run_concurrently(work)
        self._mark_unreadable_kinds()

    def require_any(self) -> None:
        """If no namespaced resource could be listed at all, raise the error from listing pods."""
        if not any(kind in self._namespaces_listed for kind in NAMESPACED):
            raise self._failures[Pod]

    def resources(self) -> set[str]:
        """Return the resources that were listed, in at least one namespace."""
        return {resource_name(kind.resource) for kind in self._namespaces_listed}

    def gaps(self) -> list[Gap]:
        """Return the resources that were not read, or only in some namespaces."""
        gap_list = []
        for kind, error in self._failures.items():
            gap = Gap.of(resource_name(kind.resource), error)
            if gap.reason == FORBIDDEN and (names := sorted(self._namespaces_listed.get(kind, ()))):
                name_list = ", ".join(names[:NAMESPACES_SHOWN])
                if (more := len(names) - NAMESPACES_SHOWN) > 0:
                    name_list += f" and {more} more"
                gap = gap._replace(reason=f"only read in namespace {name_list}")
            gap_list.append(gap)
        return sorted(gap_list + self._secret_gaps)

    async def _list(self, kind: type[Any], namespace: str = "", selector: str = "") -> None:
        """Add the objects of a kind. `selector` is a field selector."""
        combined_selector = ",".join(filter(None, (FIELD_SELECTORS.get(kind), selector)))
        with self._record_failure(kind):
            response = await self._client.list(kind, namespace, field_selector=combined_selector)
            for item in response.items:
                self.snapshot.put(item)
            is_complete_list = not selector
            if is_complete_list:
                self.snapshot.mark_read(kind, namespace)
                self._namespaces_listed.setdefault(kind, set()).add(namespace)

    async def _list_everywhere_if_allowed(self, kind: type[Any]) -> None:
        """Add the objects of other namespaces, if the caller may list them."""
        with suppress(errors.Forbidden):
            for item in (await self._client.list(kind)).items:
                self.snapshot.put(item)
            self.snapshot.mark_read(kind)

    async def _gateway_kinds(self) -> list[type[Any]]:
        """Return a class for each served Gateway API kind that the rules examine."""
        resources = (resource.resource for resource in await self._client.preferred_resources())
        return [*map(gateway_objects.kind_of, filter(gateway_objects.is_examined, resources))]

    async def _read_dns_service(self) -> None:
        """Read the cluster's DNS Service.

        If it cannot be read, the rules assume that NetworkPolicies allow its address.
        """
        with suppress(errors.NotFound, errors.Forbidden):
            self.snapshot.put(await self._client.get(Service, dns.SERVICE, dns.NAMESPACE))

    async def _read_secrets(self, namespace: str = "") -> None:
        keys = ingress_problems.secrets_used(self.snapshot, namespace)
        self._secret_gaps += await read_secrets(self._client, self.snapshot, keys)

    async def _read_nodes(self, names: set[str]) -> None:
        """Read the nodes with these names.

        Any node may explain an unscheduled pod, so all nodes are then read if there are few. If the
        pod lacks resources, the pods of all namespaces are read too, since they use the resources.
        """
        if _UNSCHEDULED in names:
            with self._record_failure(Node):
                if await self._list_nodes_if_few():
                    unscheduled_pods = self.snapshot.pods_on(_UNSCHEDULED)
                    if any(map(lacks_resources, unscheduled_pods)):
                        await self._list_everywhere_if_allowed(Pod)
                    return
        await self._get_by_name(Node, names - {_UNSCHEDULED})

    async def _list_nodes_if_few(self) -> bool:
        """List the nodes, but stop after more than GETS_MAX. Return whether all were read."""
        async with aclosing(self._client.pages(Node, limit=GETS_MAX + 1)) as pages:
            async for page in pages:
                for node in page.items:
                    self.snapshot.put(node)
                if len(self.snapshot.list(Node)) > GETS_MAX:
                    return False
        self.snapshot.mark_read(Node)
        return True

    async def _get_by_name(self, kind: type[Any], names: Collection[str]) -> None:
        """Read some cluster-scoped objects, if they exist."""

        async def get(name: str) -> None:
            with suppress(errors.NotFound):
                self.snapshot.put(await self._client.get(kind, name))

        with self._record_failure(kind):
            if len(names) > GETS_MAX:
                await self._list(kind)
            else:
                await run_concurrently(map(get, names))

    @contextmanager
    def _record_failure(self, kind: type[Any]) -> Iterator[None]:
        """Suppress an ApiError that is not fatal, and keep it as the reason for the kind's gap."""
        try:
            yield
        except _FATAL:
            raise
        except errors.ApiError as error:
            self._failures[kind] = error

    def _mark_unreadable_kinds(self) -> None:
        for kind in self._failures.keys() - self._namespaces_listed.keys():
            self.snapshot.mark_unreadable(kind)
