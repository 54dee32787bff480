"""Reads objects of any kind for `pybernetes why`: by name, or as its rules request them.

`Lookups` fills in the results that the rules have asked for in `snapshot.lookups`, and runs the
rules again.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, ClassVar, Final

import msgspec

from pybernetes.api.core_v1 import ConfigMap, PersistentVolumeClaim, Secret, Service, ServiceAccount
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from .core.findings import Finding, Ref, resource_name, singular_name
from .core.inquiry import abbreviate, pluralize
from .core.snapshot import BY_RESOURCE, LOOKUPS_MAX, Lookup, Snapshot
from .evidence import FORBIDDEN, Gap
from .reading import run_concurrently

NAMESAKES_MAX: Final = 20
"""How many missing objects are looked for in other namespaces; each costs a request."""
_MISSING_RESOURCES: Final = {
    f"{kind.resource.kind}NotFound": kind.resource
    for kind in (ConfigMap, PersistentVolumeClaim, Secret, Service, ServiceAccount)
}
"""The resource of the missing object, by the reason of the finding that reports it."""


class _Metadata(msgspec.Struct, frozen=True):
    """Only the metadata of an object. The API server then omits the rest, such as Secret data."""

    metadata_only: ClassVar[bool] = True
    metadata: ObjectMeta = ObjectMeta()


def _metadata_only_kind(resource: Resource) -> type[Any]:
    """Create a class with which `client.list` fetches only the metadata of a resource's objects."""
    return msgspec.defstruct("Named", [], bases=(_Metadata,), namespace={"resource": resource})


class Lookups:
    """Reads what the rules ask for. An error is recorded as a gap."""

    def __init__(self, client: ObjectsClient, snapshot: Snapshot) -> None:
        self.gaps: set[Gap] = set()
        self.listed: set[str] = set()
        """The resources that were listed in the whole cluster."""
        self._client = client
        self._snapshot = snapshot
        self._watchable_resources: list[Resource] = []

    async def diagnose(self, run_rules: Callable[[], list[Finding]]) -> list[Finding]:
        """Run the rules until they ask for nothing new. Raises ApiError."""
        lookups = self._snapshot.lookups
        findings = run_rules()
        while pending := [lookup for lookup, result in lookups.items() if result is None]:
            if not self._watchable_resources:
                served = await self._client.preferred_resources()
                self._watchable_resources = [
                    entry.resource for entry in served if "watch" in entry.verbs
                ]
            await run_concurrently(map(self._fulfill, pending))
            if any(lookups[lookup] for lookup in pending):
                findings = run_rules()
        if len(lookups) == LOOKUPS_MAX:  # the snapshot has ignored any further requests
            self.gaps.add(Gap("managers", f"only {LOOKUPS_MAX} related objects are read"))
        return findings

    async def _fulfill(self, lookup: Lookup) -> None:
        """Read the objects that a lookup asks for, and store them in the snapshot."""
        objects: dict[Ref, Json] = {}

        async def collect_from(resource: Resource) -> None:
            try:
                for tree in await self._fetch_from(resource, lookup):
                    meta = tree["metadata"]
                    objects[Ref.to(resource, meta.get("namespace", ""), meta["name"])] = tree
            except errors.NotFound:
                return
            except errors.ApiError as error:
                # A search for dependents tries every custom resource; one gap covers all that are
                # forbidden.
                is_forbidden_search = lookup.owner_uid and isinstance(error, errors.Forbidden)
                what = "custom resources" if is_forbidden_search else resource_name(resource)
                self.gaps.add(Gap.of(what, error))

        await run_concurrently(
            collect_from(resource)
            for resource in self._watchable_resources
            if _is_searched(lookup, resource)
        )
        self._snapshot.lookups[lookup] = dict(sorted(objects.items()))

    async def _fetch_from(self, resource: Resource, lookup: Lookup) -> Sequence[Json]:
        """Read an owner's dependents, one named object, or else all objects of a resource."""
        client = self._client
        ref = Ref.to(resource, lookup.ref.namespace, lookup.ref.name)
        if lookup.owner_uid:
            candidates = await client.list(_metadata_only_kind(resource), ref.namespace)
            dependents = []
            for candidate in candidates.items:
                meta = candidate.metadata
                if any(owner.uid == lookup.owner_uid for owner in meta.owner_references):
                    dependents.append(await client.get_raw(resource, meta.name, ref.namespace))
            return dependents
        if ref.name:
            return [await client.get_raw(resource, ref.name, ref.namespace)]
        if lookup.metadata_only:
            items = (await client.list(_metadata_only_kind(resource), ref.namespace)).items
            trees: Sequence[Json] = msgspec.to_builtins(items)
        else:
            trees = await client.list_raw(resource, ref.namespace)
        if not ref.namespace:
            self.listed.add(ref.resource)
        return trees


def _is_searched(lookup: Lookup, resource: Resource) -> bool:
    """Return whether a resource may have objects that a lookup asks for."""
    if lookup.owner_uid:
        is_custom = "." in resource.group and not resource.group.endswith(".k8s.io")
        return is_custom and resource.namespaced
    singular = singular_name(resource.kind, resource.group)
    return lookup.ref.resource in (resource_name(resource), singular)


async def get(client: ObjectsClient, resource: Resource, name: str, namespace: str) -> Json:
    """Return an object, in the version that the rules read. Raises ApiError."""
    kind = BY_RESOURCE.get(resource_name(resource))  # None unless the rules have a class for it
    return await client.get_raw(kind.resource if kind else resource, name, namespace)


async def find(
    client: ObjectsClient, name: str, namespace: str
) -> tuple[dict[Ref, Json], list[Gap]]:
    """Return the objects of any kind with this name, and the kinds that could not be searched.

    Cluster-scoped objects are tried only if the namespace has none. The caller needs the permission
    to get a kind, but not to list it. Raises ApiError.
    """
    resources: dict[Ref, Resource] = {}
    for served in await client.preferred_resources():
        if {"get", "watch"} <= {*served.verbs}:  # the others are views, such as PodMetrics
            resources.setdefault(Ref.to(served.resource, namespace, name), served.resource)
    objects = {}
    gaps = []
    forbidden = []

    async def read(ref: Ref) -> None:
        try:
            objects[ref] = await get(client, resources[ref], name, ref.namespace)
        except errors.NotFound:
            return
        except errors.Forbidden:
            forbidden.append(ref)
        except errors.ApiError as error:
            if ref.resource == "pods":  # pods are built in, so the API server itself is failing
                raise
            gaps.append(Gap.of(ref.resource, error))

    await run_concurrently(read(ref) for ref in resources if ref.namespace)
    if not objects:
        await run_concurrently(read(ref) for ref in resources if not ref.namespace)
    if forbidden:
        gaps.append(Gap(f"that name in {pluralize(len(forbidden), 'kind')}", FORBIDDEN))
    return dict(sorted(objects.items())), sorted(gaps)


async def namespaces_with(
    client: ObjectsClient, name: str, resources: Iterable[Resource] | None = None
) -> list[str]:
    """Return the namespaces with an object of this name, by default of any kind.

    This is only for hints, so a resource that cannot be listed is skipped.
    """
    namespaces: set[str] = set()

    async def search(resource: Resource) -> None:
        with suppress(errors.ApiError):
            page = await client.list(
                _metadata_only_kind(resource), field_selector=f"metadata.name={name}"
            )
            namespaces.update(item.metadata.namespace for item in page.items)

    if resources is None:
        served = await client.preferred_resources()
        resources = [entry.resource for entry in served if "watch" in entry.verbs]
    await run_concurrently(search(resource) for resource in resources if resource.namespaced)
    return sorted(namespaces)


async def with_namesakes(client: ObjectsClient, findings: Sequence[Finding]) -> list[Finding]:
    """Add to each finding about a missing object the other namespaces that have its name."""
    result = list(findings)
    missing = [
        (index, finding)
        for index, finding in enumerate(findings)
        if finding.reason in _MISSING_RESOURCES
    ]
    for index, finding in missing[:NAMESAKES_MAX]:
        root = finding.chain[-1]  # this should be the missing object
        resource = _MISSING_RESOURCES[finding.reason]
        if root.kind != resource.kind:
            continue
        namespaces = await namespaces_with(client, root.name, [resource])
        if others := set(namespaces) - {root.namespace}:
            text = f"{root.title} exists in namespace {abbreviate(others)}"
            text += f", but is needed in {root.namespace}."
            result[index] = replace(finding, evidence=(*finding.evidence, text))
    return result
