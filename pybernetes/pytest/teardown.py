"""Deletes what a test has created, so that neither finalizers nor webhooks affect later tests.

The order matters, because an operator needs its RBAC rules and CRDs to finalize its objects:

1. Delete the objects that have an operator's finalizer, and let the operators finalize them.
2. Stop the operators, and delete their webhook configurations.
3. Remove the finalizers that the operators have left.
4. Delete the rest in reverse order of creation, and the namespace last.

A "foreign" finalizer is one that no built-in controller removes, and an object that has one is
"blocked". The test "owns" its namespace, and the objects that it has created elsewhere.
"""

import asyncio
import re
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from typing import NamedTuple, Protocol

from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery import errors
from pybernetes.machinery.api_versions import rank
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.testbed.operator import Operator, first_of
from pybernetes.testbed.webhooks import CRDS, WEBHOOK_CONFIGURATIONS

from . import waiting
from .access import Access
from .event_reader import EventReader

FINALIZE_S = 10.0
"""How long the operators of `pyb.operator` may work on finalizers."""
OTHER_CONTROLLERS_S = 1.0
"""How long to wait for a finalizer without `pyb.operator`: the test may run its own controller."""
NAMESPACES = Resource("", "v1", "Namespace", "namespaces", namespaced=False)
BUILT_IN_FINALIZER = re.compile(
    r"orphan|foregroundDeletion|customresourcecleanup\.apiextensions\.k8s\.io"
    r"|((batch|service|resource|networking|snapshot\.storage)\.)?(kubernetes|k8s)\.io/.*"
)


class ObjectRef(NamedTuple):
    resource: Resource
    name: str
    namespace: str = ""


@dataclass(frozen=True, slots=True, eq=False)
class StartedOperator:
    """An operator, and what it holds until its namespace or cluster is closed."""

    namespace: object
    operator: Operator
    exit_stack: AsyncExitStack
    """Closing this stack stops the operator and its proxy."""


class Cluster(Protocol):
    """The part of a cluster that a teardown uses."""

    spec: ClusterSpec | None
    container: str
    """The name of the cluster's Docker container. A remote cluster has neither this nor a spec."""
    operators: list[StartedOperator]
    event_reader: EventReader

    async def access(self) -> Access:
        """Return the administrator's connection."""

    async def all_settled(self, timeout_s: float) -> None:
        """Wait until the cluster and its operators are idle."""


class _Namespace(Protocol):
    name: str
    revision: int
    """The resourceVersion at which the namespace was created for the test; otherwise 0."""
    created: list[ObjectRef]
    first_test: str

    @property
    def cluster(self) -> Cluster: ...


async def close(namespace: _Namespace, *, keep_objects: bool = False) -> None:
    """Stop a namespace's operators, and delete it and its objects elsewhere.

    Without operators and CRDs, this takes one request for each of those objects.
    """
    other_namespaces = [ref.name for ref in namespace.created if ref.resource == NAMESPACES]
    for name in (namespace.name, *other_namespaces):
        await namespace.cluster.event_reader.read_namespace(name, namespace.first_test)
    teardown = _Teardown(namespace, (await namespace.cluster.access()).client)
    async with AsyncExitStack() as stack:
        for started in teardown.operators:
            stack.push_async_callback(started.exit_stack.aclose)
            if started.operator.webhooks is not None:
                stack.push_async_callback(started.operator.webhooks.restore)
            for injection in started.operator.proxy.faults.injections:
                started.operator.proxy.faults.remove(injection)
        if keep_objects:
            await teardown.stop_operators()
        else:
            await teardown.run()


class _Teardown:
    def __init__(self, namespace: _Namespace, client: ObjectsClient) -> None:
        self._namespace = namespace
        self._cluster = namespace.cluster
        self._client = client
        self._owned = [*reversed(namespace.created), ObjectRef(NAMESPACES, namespace.name)]
        self._owned_crd_names = {name for resource, name, _ in self._owned if resource == CRDS}
        self.operators = [
            started for started in self._cluster.operators if started.namespace is namespace
        ]

    async def run(self) -> None:
        """Take the steps that the module's docstring lists."""
        resources = await self._resources_to_finalize()
        if blocked := await self._list_blocked_objects(resources):
            for ref in blocked:
                with suppress(errors.ApiError):  # a webhook may refuse; it is removed next
                    await self._delete(ref)
            await self._let_finalize(blocked)
        await self.stop_operators()
        if blocked or self.operators:
            for ref in self._owned:
                if ref.resource in WEBHOOK_CONFIGURATIONS:
                    await self._delete(ref)
            for ref in await self._list_blocked_objects(resources):
                await self._delete(ref)
                await self._remove_finalizers(ref)
        await self._delete_owned_objects()

    async def _delete_owned_objects(self) -> None:
        blocked = []
        for ref in self._owned:
            response = await self._delete(ref)
            if _foreign_finalizers(response):
                blocked.append(ref)
        if blocked:
            await self._let_finalize(blocked)
            for ref in blocked:
                await self._remove_finalizers(ref)
        # A timeout raises AssertionError. The next `apply` of the CRD reports that problem.
        with suppress(AssertionError):
            await self._wait_until_deleted(
                [ObjectRef(CRDS, name) for name in self._owned_crd_names], FINALIZE_S
            )

    async def stop_operators(self) -> None:
        """Stop the operators, and remove what would wait for them: webhooks and leader election."""
        for started in self.operators:
            await started.operator.stop()
        for started in self.operators:
            for ref in await self._webhooks_of_this_test(started):
                await self._delete(ref)
            if started.operator.webhooks is not None:
                await started.operator.webhooks.suspend()
        # Release the leader's lease only if no other namespace has an operator.
        if self.operators and len(self.operators) == len(self._cluster.operators):
            connection = (await self._cluster.access()).connection
            await self.operators[0].operator.release_leadership(connection)

    async def _webhooks_of_this_test(self, started: StartedOperator) -> list[ObjectRef]:
        """Return the admission configurations for an operator that are newer than the namespace."""
        # The claims include each such object that the operator writes itself.
        refs = [
            ObjectRef(resource, claim.name)
            for claim in started.operator.proxy.log.claims.values()
            for resource in WEBHOOK_CONFIGURATIONS
            if claim.resource == resource.plural
        ]
        if webhooks := started.operator.webhooks:
            refs += [ObjectRef(resource, name) for resource, name in webhooks.created]
            for resource, obj in webhooks.originals:
                if resource in WEBHOOK_CONFIGURATIONS and self._is_newer_than_namespace(obj):
                    refs.append(ObjectRef(resource, obj["metadata"]["name"]))
        return refs

    def _is_newer_than_namespace(self, obj: Json) -> bool:
        """Return whether an object was written after the namespace was created for the test."""
        return _revision(obj) > self._namespace.revision > 0

    async def _resources_to_finalize(self) -> list[Resource]:
        """Return the resources whose objects may wait for an operator that is about to stop."""
        if not self.operators and not self._owned_crd_names:
            return []
        crds = await self._client.list_raw(CRDS)
        if not self.operators:
            return [
                _resource_of_crd(crd)
                for crd in crds
                if crd["metadata"]["name"] in self._owned_crd_names
            ]
        # All operators share one request log. Its RBAC rules name the resources that they used.
        rules = self.operators[0].operator.proxy.log.rules()
        used = {(rule["apiGroups"][0], rule["resources"][0]) for rule in rules}
        resources = {}
        for entry in await self._client.preferred_resources():
            key = (entry.resource.group, entry.resource.plural)
            if key in used and entry.resource not in (CRDS, NAMESPACES):  # those are deleted last
                resources[key] = entry.resource
        for resource in map(_resource_of_crd, crds):
            resources[resource.group, resource.plural] = resource
        return list(resources.values())

    async def _list_blocked_objects(self, resources: Sequence[Resource]) -> list[ObjectRef]:
        """Return the test's objects of these resources that have a foreign finalizer."""
        namespaces = {name for resource, name, _ in self._owned if resource == NAMESPACES}
        owned = {
            (ref.resource.group, ref.resource.plural, ref.name, ref.namespace)
            for ref in self._owned
        }
        refs = []
        for resource in resources:
            is_owned_kind = f"{resource.plural}.{resource.group}" in self._owned_crd_names
            with suppress(errors.ApiError):  # a deleted CRD, or an aggregated API that is down
                for obj in filter(_foreign_finalizers, await self._client.list_raw(resource)):
                    name = obj["metadata"]["name"]
                    namespace = obj["metadata"].get("namespace", "")
                    key = (resource.group, resource.plural, name, namespace)
                    if is_owned_kind or namespace in namespaces or key in owned:
                        refs.append(ObjectRef(resource, name, namespace))
        return refs

    async def _let_finalize(self, refs: Sequence[ObjectRef]) -> None:
        """Wait until the objects are gone, or no operator is working on them."""
        with suppress(AssertionError):  # after a timeout, the caller removes the finalizers
            if any(started.operator.is_running for started in self._cluster.operators):
                await first_of(self._wait_until_deleted(refs, FINALIZE_S), self._wait_until_idle())
            elif not self.operators:
                await self._wait_until_deleted(refs, OTHER_CONTROLLERS_S)

    async def _wait_until_idle(self) -> None:
        if self._cluster.spec is None and not self._cluster.container:
            await asyncio.sleep(FINALIZE_S)  # a remote cluster cannot be settled
        else:
            await self._cluster.all_settled(FINALIZE_S)

    async def _wait_until_deleted(self, refs: Sequence[ObjectRef], timeout_s: float) -> None:
        loop = asyncio.get_running_loop()
        is_deleted = waiting.predicate_for("delete")
        deadline_s = loop.time() + timeout_s
        for ref in refs:
            with suppress(errors.NotFound):  # its CRD is gone too
                left_s = deadline_s - loop.time()
                await waiting.wait(self._client, *ref, is_deleted, "deleted", left_s)

    async def _delete(self, ref: ObjectRef) -> Json:
        try:
            return await self._client.delete_raw(*ref, propagation="Background")
        except errors.NotFound:  # already deleted by the test
            return {}

    async def _remove_finalizers(self, ref: ObjectRef) -> None:
        with suppress(errors.NotFound):
            obj = await self._client.get_raw(*ref)
            if foreign := _foreign_finalizers(obj):
                kept = [
                    finalizer
                    for finalizer in obj["metadata"]["finalizers"]
                    if finalizer not in foreign
                ]
                patch = {"metadata": {"finalizers": kept}}
                await self._client.patch_raw(ref.resource, ref.name, patch, ref.namespace)


def _foreign_finalizers(obj: Json) -> list[str]:
    """Return the finalizers that no controller of the cluster removes."""
    finalizers = obj.get("metadata", {}).get("finalizers") or ()
    return [finalizer for finalizer in finalizers if not BUILT_IN_FINALIZER.fullmatch(finalizer)]


def _revision(obj: Json) -> int:
    return int(obj["metadata"]["resourceVersion"])


def _resource_of_crd(crd: Json) -> Resource:
    """Return a CRD's storage version if it is served, or else its preferred version.

    The storage version needs no conversion webhook, and has every stored field.
    """
    spec = crd["spec"]
    # The preferred version sorts first, and `max` returns the first of equal candidates.
    versions = sorted(spec["versions"], key=lambda entry: rank(entry["name"]))
    version = max(versions, key=lambda entry: (entry["served"], entry["storage"]))["name"]
    names = spec["names"]
    is_namespaced = spec["scope"] == "Namespaced"
    return Resource(spec["group"], version, names["kind"], names["plural"], is_namespaced)
