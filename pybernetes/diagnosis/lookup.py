"""Finds the objects of any kind that have a name."""

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from .core.findings import Ref, resource_name
from .core.inquiry import pluralize
from .core.snapshot import BY_RESOURCE
from .evidence import FORBIDDEN, Gap
from .reading import run_concurrently


async def get(client: ObjectsClient, resource: Resource, name: str, namespace: str) -> Json:
    """Return an object, in the version that the rules read. Raises ApiError."""
    kind = BY_RESOURCE.get(resource_name(resource))
    return await client.get_raw(kind.resource if kind else resource, name, namespace)


async def find(
    client: ObjectsClient, name: str, namespace: str
) -> tuple[dict[Ref, Json], list[Gap]]:
    """Return the objects in the namespace, or else the cluster-scoped ones. Raises ApiError.

    It needs `get` on a kind, but not `list`. The gaps are the kinds that were not searched.
    """
    resources: dict[Ref, Resource] = {}
    for each in await client.api_resources():
        if {"get", "watch"} <= {*each.verbs}:  # the others are views, such as PodMetrics
            resources.setdefault(Ref.to(each.resource, namespace, name), each.resource)
    objects, gaps, forbidden = {}, [], []

    async def read(ref: Ref) -> None:
        try:
            objects[ref] = await get(client, resources[ref], name, ref.namespace)
        except errors.NotFound:
            return
        except errors.Forbidden:
            forbidden.append(ref)
        except errors.ApiError as error:
            if ref.resource == "pods":  # no webhook or aggregated API is to blame
                raise
            gaps.append(Gap.of(ref.resource, error))

    await run_concurrently(read(each) for each in resources if each.namespace)
    if not objects:
        await run_concurrently(read(each) for each in resources if not each.namespace)
    if forbidden:
        gaps.append(Gap(f"that name in {pluralize(len(forbidden), 'kind')}", FORBIDDEN))
    return dict(sorted(objects.items())), sorted(gaps)
