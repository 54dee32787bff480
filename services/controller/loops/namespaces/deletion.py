"""The namespace controller, which empties terminating namespaces."""

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from ...config import Config
from ...core.namespaces import namespace
from ...perform import ContentsRemain
from ..parts import Loop, Parts
from .extension_servers import kept_in

SETTLE_S = 0.1
"""The debounce delay between a deletion in a terminating namespace and its reconcile."""

READING = 5
"""The cost of an object listed from the API server, relative to a cached one."""

_NEEDED = frozenset({"list", "deletecollection"})


def namespace_deletions(parts: Parts, _: Config) -> Loop:
    """Delete the content of terminating namespaces, then finalize them."""
    caches = parts.caches

    async def observe(name: str) -> namespace.Observed | None:
        found = caches.namespaces.get("", name)
        if found is None or found.metadata.deletion_timestamp is None:
            return None
        contents, failures = await _contents(parts.client, name)
        before = loop.queue.failure(name)
        if isinstance(before, ContentsRemain):
            failures += before.failures
        kept = await kept_in(parts.client, name)
        contents |= {which: _remains(which, left) for which, left in kept.objects.items()}
        return namespace.Observed(found, contents, parts.clock.now(), failures, kept.undiscovered)

    loop = parts.controller(
        "namespace",
        observe=observe,
        reconcile=namespace.reconcile,
        keys=lambda: [found.metadata.name for found in caches.namespaces.list()],
        needs=(caches.namespaces,),
        size=lambda seen: READING * sum(left.count for left in seen.contents.values()),
    )

    def is_closing(name: str) -> bool:
        found = caches.namespaces.get("", name)
        return found is not None and found.metadata.deletion_timestamp is not None

    def namespace_changed(old: Namespace | None, new: Namespace | None) -> None:
        if new is not None and new.metadata.deletion_timestamp is not None:
            loop.queue.add(new.metadata.name)

    def removed(name: str) -> None:
        if name and is_closing(name):
            loop.queue.add_after(name, SETTLE_S)

    caches.namespaces.add_handler(namespace_changed)
    parts.removal_handlers.append(removed)
    return loop


async def _contents(
    client: ObjectsClient, name: str
) -> tuple[dict[Resource, namespace.RemainingObjects], tuple[str, ...]]:
    """Return the remaining objects, and any list errors.

    This lists from the API server, not a cache: a missed object would never be deleted.
    """
    contents = {}
    failures: list[str] = []
    known: set[tuple[str, str]] = set()
    for resource, verbs in await client.discover():
        which = (resource.group, resource.plural)
        if not resource.namespaced or "/" in resource.plural or not _NEEDED.issubset(verbs):
            continue
        if which in known:
            continue  # another version of the same objects
        known.add(which)
        try:
            left = await client.list_raw(resource, name)
        except errors.NotFound:  # the resource was just removed
            continue
        except (errors.Unavailable, errors.Timeout):
            raise
        except errors.ApiError as error:
            failures.append(error.message)
            continue
        if left:
            contents[resource] = _remains(resource, left)
    return contents, tuple(failures)


def _remains(resource: Resource, left: list[Json]) -> namespace.RemainingObjects:
    metas = [tree["metadata"] for tree in left]
    return namespace.RemainingObjects(
        len(left),
        finalizers=tuple(found for meta in metas for found in meta.get("finalizers") or ()),
        is_terminating=all("deletionTimestamp" in meta for meta in metas),
        grace_s=max(map(_grace_s, left)) if resource.kind == "Pod" else 0,
    )


def _grace_s(tree: Json) -> int:
    """Return a pod's termination grace period; 0 if it has already terminated."""
    if tree.get("status", {}).get("phase") in ("Succeeded", "Failed"):
        return 0
    return int(tree.get("spec", {}).get("terminationGracePeriodSeconds") or 0)
