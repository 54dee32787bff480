"""Deletes what a test has created, so that neither finalizers nor webhooks affect later tests."""

import asyncio
import re
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from typing import Protocol

from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery import errors
from pybernetes.machinery.api_versions import rank
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.testbed.operator import Operator, first_of
from pybernetes.testbed.webhooks import ADMISSION, CRDS

from . import waiting
from .access import Access

FINALIZE_S = 10.0
"""How long the operators of `pyb.operator` may work on finalizers."""
OTHERS_S = 1.0
"""How long any other program gets; whether one is running is not known."""
NAMESPACES = Resource("", "v1", "Namespace", "namespaces", namespaced=False)
BUILT_IN_FINALIZER = re.compile(
    r"orphan|foregroundDeletion|customresourcecleanup\.apiextensions\.k8s\.io"
    r"|((batch|service|resource|networking|snapshot\.storage)\.)?(kubernetes|k8s)\.io/.*"
)

Name = tuple[Resource, str, str]
"""An object's resource, name and namespace."""


@dataclass(frozen=True, slots=True, eq=False)
class Started:
    """An operator, and what it holds until its namespace or cluster is closed."""

    namespace: object
    operator: Operator
    held: AsyncExitStack


class Cluster(Protocol):
    """The part of a cluster that a teardown uses."""

    spec: ClusterSpec | None
    container: str
    operators: list[Started]

    async def access(self) -> Access:
        """Return the administrator's connection."""

    async def all_settled(self, timeout_s: float) -> None:
        """Wait until the cluster and its operators are idle."""


class _Namespace(Protocol):
    name: str
    revision: int
    created: list[Name]

    @property
    def cluster(self) -> Cluster: ...


async def close(namespace: _Namespace, *, keep_objects: bool = False) -> None:
    """Stop a namespace's operators, and delete it and its objects elsewhere.

    Without operators and CRDs, this takes one request for each of those objects.
    """
    teardown = _Teardown(namespace, (await namespace.cluster.access()).client)
    async with AsyncExitStack() as stack:
        for each in teardown.operators:
            stack.push_async_callback(each.held.aclose)
            if each.operator.webhooks is not None:
                stack.push_async_callback(each.operator.webhooks.restore)
            for fault in each.operator.proxy.faults.all:
                each.operator.proxy.faults.remove(fault)
        if keep_objects:
            await teardown.stop_operators()
        else:
            await teardown.run()


class _Teardown:
    def __init__(self, namespace: _Namespace, client: ObjectsClient) -> None:
        self._namespace = namespace
        self._cluster = namespace.cluster
        self._client = client
        self._owned: list[Name] = [*reversed(namespace.created), (NAMESPACES, namespace.name, "")]
        self._crds = {name for resource, name, _ in self._owned if resource == CRDS}
        self.operators = [each for each in self._cluster.operators if each.namespace is namespace]

    async def run(self) -> None:
        # An operator needs its RBAC rules and its CRDs to finalize, so those are deleted last.
        resources = await self._resources()
        if blocked := await self._with_finalizers(resources):
            for each in blocked:
                with suppress(errors.ApiError):  # a webhook may refuse; it is removed next
                    await self._delete(each)
            await self._let_finalize(blocked)
        await self.stop_operators()
        if blocked or self.operators:
            for each in self._owned:
                if each[0] in ADMISSION:
                    await self._delete(each)
            for each in await self._with_finalizers(resources):
                await self._delete(each)
                await self._remove_finalizers(each)
        blocked = [each for each in self._owned if _foreign_finalizers(await self._delete(each))]
        if blocked:
            await self._let_finalize(blocked)
            for each in blocked:
                await self._remove_finalizers(each)
        with suppress(AssertionError):  # the next `apply` of the CRD reports it
            await self._gone([(CRDS, name, "") for name in self._crds], FINALIZE_S)

    async def stop_operators(self) -> None:
        """Stop them, and remove what would wait for them: their webhooks and leader election."""
        for each in self.operators:
            await each.operator.stop()
        for each in self.operators:
            for name in await self._webhooks_of_this_test(each):
                await self._delete(name)
            if each.operator.webhooks is not None:
                await each.operator.webhooks.suspend()
        if self.operators and len(self.operators) == len(self._cluster.operators):
            connection = (await self._cluster.access()).connection
            await self.operators[0].operator.release_leadership(connection)

    async def _webhooks_of_this_test(self, started: Started) -> list[Name]:
        """Return the admission configurations for an operator that are newer than the namespace."""
        found = [
            (resource, each.name, "")
            for each in started.operator.proxy.log.claims.values()
            for resource in ADMISSION
            if each.resource == resource.plural
        ]
        if webhooks := started.operator.webhooks:
            found += [(resource, name, "") for resource, name in webhooks.created]
            for resource, obj in webhooks.originals:
                if resource in ADMISSION and _revision(obj) > self._namespace.revision > 0:
                    found.append((resource, obj["metadata"]["name"], ""))
        return found

    async def _resources(self) -> list[Resource]:
        """Return the resources whose objects may wait for an operator that is about to stop."""
        if not self.operators and not self._crds:
            return []
        crds = await self._client.list_raw(CRDS)
        if not self.operators:
            return [_stored(each) for each in crds if each["metadata"]["name"] in self._crds]
        rules = self.operators[0].operator.proxy.log.rules()  # they share it
        used = {(rule["apiGroups"][0], rule["resources"][0]) for rule in rules}
        found = {
            (resource.group, resource.plural): resource
            for resource in (each.resource for each in await self._client.preferred_resources())
            if (resource.group, resource.plural) in used
            if resource not in (CRDS, NAMESPACES)  # deleted last
        }
        found |= {(each.group, each.plural): each for each in map(_stored, crds)}
        return list(found.values())

    async def _with_finalizers(self, resources: Sequence[Resource]) -> list[Name]:
        namespaces = {name for resource, name, _ in self._owned if resource == NAMESPACES}
        owned = {(resource.group, resource.plural, *rest) for resource, *rest in self._owned}
        found = []
        for resource in resources:
            is_owned_kind = f"{resource.plural}.{resource.group}" in self._crds
            with suppress(errors.ApiError):  # a deleted CRD, or an aggregated API that is down
                for obj in filter(_foreign_finalizers, await self._client.list_raw(resource)):
                    name, namespace = obj["metadata"]["name"], obj["metadata"].get("namespace", "")
                    key = (resource.group, resource.plural, name, namespace)
                    if is_owned_kind or namespace in namespaces or key in owned:
                        found.append((resource, name, namespace))
        return found

    async def _let_finalize(self, names: Sequence[Name]) -> None:
        """Wait until the objects are gone, or no operator is working on them."""
        with suppress(AssertionError):  # the remaining finalizers are removed instead
            if any(each.operator.is_running for each in self._cluster.operators):
                await first_of(self._gone(names, FINALIZE_S), self._operators_idle())
            elif not self.operators:
                await self._gone(names, OTHERS_S)

    async def _operators_idle(self) -> None:
        if self._cluster.spec is None and not self._cluster.container:
            await asyncio.sleep(FINALIZE_S)  # a remote cluster cannot be settled
        else:
            await self._cluster.all_settled(FINALIZE_S)

    async def _gone(self, names: Sequence[Name], timeout_s: float) -> None:
        loop = asyncio.get_running_loop()
        is_deleted = waiting.predicate_for("delete")
        deadline_s = loop.time() + timeout_s
        for each in names:
            with suppress(errors.NotFound):  # its CRD is gone too
                left_s = deadline_s - loop.time()
                await waiting.wait(self._client, *each, is_deleted, "deleted", left_s)

    async def _delete(self, name: Name) -> Json:
        try:
            return await self._client.delete_raw(*name, propagation="Background")
        except errors.NotFound:  # already deleted by the test
            return {}

    async def _remove_finalizers(self, name: Name) -> None:
        resource, object_name, namespace = name
        with suppress(errors.NotFound):
            obj = await self._client.get_raw(*name)
            if foreign := _foreign_finalizers(obj):
                kept = [each for each in obj["metadata"]["finalizers"] if each not in foreign]
                patch = {"metadata": {"finalizers": kept}}
                await self._client.patch_raw(resource, object_name, patch, namespace)


def _foreign_finalizers(obj: Json) -> list[str]:
    """Return the finalizers that no controller of the cluster removes."""
    finalizers = obj.get("metadata", {}).get("finalizers") or ()
    return [each for each in finalizers if not BUILT_IN_FINALIZER.fullmatch(each)]


def _revision(obj: Json) -> int:
    return int(obj["metadata"]["resourceVersion"])


def _stored(crd: Json) -> Resource:
    """Return a CRD's storage version if it is served, or else its preferred version.

    The storage version needs no conversion webhook, and has every stored field.
    """
    spec = crd["spec"]
    versions = sorted(spec["versions"], key=lambda each: rank(each["name"]))
    version = max(versions, key=lambda each: (each["served"], each["storage"]))["name"]
    names = spec["names"]
    is_namespaced = spec["scope"] == "Namespaced"
    return Resource(spec["group"], version, names["kind"], names["plural"], is_namespaced)
