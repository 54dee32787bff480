"""The namespace controller, which empties terminating namespaces.

This module finds out what a namespace still contains. The decisions are in
`core/namespaces/namespace.py`.
"""

from collections.abc import Sequence

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.raw import ApiResource
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from ...config import Config
from ...core.namespaces import namespace
from ...perform import ContentsRemain
from ..parts import ControllerContext, Loop
from .extension_servers import API_SERVICES, ExtensionObjects, list_extension_objects

DEBOUNCE_S = 0.1
"""The debounce delay between a deletion in a terminating namespace and its reconcile."""

LIVE_READ_COST = 5
"""How many cached objects one object counts as, if it is listed from the API server.

After a reconcile, a namespace rests for a time proportional to this count, its `size`.
"""

WORKERS_MIN = 32
"""The fewest workers. Many are used, since concurrent requests share the store's disk writes."""

_REQUIRED_VERBS = frozenset({"list", "deletecollection"})


def namespace_deletions(context: ControllerContext, _: Config) -> Loop:
    """Delete the content of terminating namespaces, then finalize them.

    Kubernetes: `NewNamespaceController`.
    """
    caches = context.caches

    async def observe(name: str) -> namespace.Observed | None:
        cached = caches.namespaces.get("", name)
        if cached is None or cached.metadata.deletion_timestamp is None:
            return None
        # Ask the API server and not a cache, because a missed object would not be deleted.
        discovered = await context.client.preferred_resources(non_empty_in=name)
        contents, failures = await _list_contents(context.client, name, discovered)
        # Also report the deletions that failed in the previous reconcile. `controller` is assigned
        # below, before this function first runs.
        last_error = controller.queue.failure(name)
        if isinstance(last_error, ContentsRemain):
            failures += last_error.failures
        # Discovery includes APIServices if there is an aggregated API server, which may hold
        # objects of this namespace too.
        aggregated = ExtensionObjects(objects={}, one_by_one={}, undiscovered=())
        if any(entry.resource == API_SERVICES for entry in discovered):
            aggregated = await list_extension_objects(context.client, name)
        contents |= {
            resource: namespace.summarize(resource, remaining)
            for resource, remaining in aggregated.objects.items()
        }
        return namespace.Observed(
            namespace=cached,
            contents=contents,
            now=context.clock.now(),
            failures=failures,
            undiscovered=aggregated.undiscovered,
            one_by_one=aggregated.one_by_one,
        )

    controller = context.controller(
        "namespace",
        observe=observe,
        reconcile=namespace.reconcile,
        keys=lambda: [obj.metadata.name for obj in caches.namespaces.list()],
        needs=(caches.namespaces,),
        workers_min=WORKERS_MIN,
        size=lambda observed: (
            LIVE_READ_COST * sum(remaining.count for remaining in observed.contents.values())
        ),
    )

    def is_terminating(name: str) -> bool:
        obj = caches.namespaces.get("", name)
        return obj is not None and obj.metadata.deletion_timestamp is not None

    def namespace_changed(old: Namespace | None, new: Namespace | None) -> None:
        if new is not None and new.metadata.deletion_timestamp is not None:
            controller.queue.add(new.metadata.name)

    def object_removed_from(namespace_name: str) -> None:
        if namespace_name and is_terminating(namespace_name):
            controller.queue.add_after(namespace_name, DEBOUNCE_S)

    caches.namespaces.add_handler(namespace_changed)
    context.removal_handlers.append(object_removed_from)
    return controller


async def _list_contents(
    client: ObjectsClient, namespace_name: str, discovered: Sequence[ApiResource]
) -> tuple[dict[Resource, namespace.RemainingObjects], tuple[str, ...]]:
    """Return the remaining objects, and any list errors. Kubernetes: `listCollection`."""
    contents = {}
    failures: list[str] = []
    for entry in discovered:
        resource = entry.resource
        verbs = entry.verbs
        is_subresource = "/" in resource.plural
        if not resource.namespaced or is_subresource or not _REQUIRED_VERBS.issubset(verbs):
            continue
        try:
            remaining = await client.list_raw(resource, namespace_name)
        except errors.NotFound, errors.Unavailable, errors.Timeout:
            raise  # NotFound: a CRD has changed, and another version may serve the objects
        except errors.ApiError as error:
            failures.append(error.message)
            continue
        if remaining:
            contents[resource] = namespace.summarize(resource, remaining)
    return contents, tuple(failures)
