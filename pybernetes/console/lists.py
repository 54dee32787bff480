"""The web console's handlers for lists: of kinds, of namespaces, and of a resource's objects."""

import asyncio
from collections.abc import AsyncGenerator
from functools import partial

from pybernetes.client.rest import path_of
from pybernetes.machinery.errors import ApiError, Forbidden, MethodNotAllowed
from pybernetes.machinery.resource import Json

from .cluster import Cluster
from .core import usage
from .core.kinds import to_json
from .core.params import Listing, Nothing
from .core.rows import EVENTS, Rows
from .mirror import Mirror, Selection
from .objects import PODS_PER_SECOND_MAX

USAGE_INTERVAL_S = 10.0


async def kinds(cluster: Cluster, params: Nothing) -> Json:
    """Return the kinds that can be listed."""
    cluster_kinds = await cluster.kinds()
    return {
        "kinds": [
            to_json(cluster_kinds[name])
            for name in sorted(cluster_kinds)
            if "list" in cluster_kinds[name].verbs
        ]
    }


async def namespaces(cluster: Cluster, params: Nothing) -> AsyncGenerator[Json]:
    """Yield the names of all namespaces, or only the user's own if listing them is forbidden."""
    try:
        with cluster.mirrors.shared(Selection(await cluster.kind("namespaces")), Rows) as mirror:
            async for rows in mirror.updates():
                yield {"names": rows.names(), "all": True}
    except Forbidden:
        yield {"names": [cluster.namespace], "all": False}


async def table(cluster: Cluster, params: Listing) -> AsyncGenerator[Json]:
    """Yield one page of a resource's objects. A cluster-scoped resource ignores the namespace."""
    kind = await cluster.kind(params.resource)
    if "list" not in kind.verbs:
        raise MethodNotAllowed(f"{kind.name} cannot be listed")
    resource = kind.resource
    selection = Selection(kind, params.namespace if resource.namespaced else "")
    # Lists of pods and nodes also show CPU and memory, which a task of the mirror polls.
    enrich = partial(_follow_usage, cluster, selection) if kind.name in usage.LISTED else None
    # The row of an Event links to its subject, the object that it is about. The Event gives the
    # subject's group and kind, but the link needs the name of the resource.
    all_kinds = (await cluster.kinds()).values() if kind.name in EVENTS else ()
    resource_names = {
        (other.resource.group, other.resource.kind): other.name for other in all_kinds
    }
    with cluster.mirrors.shared(selection, partial(Rows, kind.name), enrich) as mirror:
        async for rows in mirror.updates(partial=True):
            page = rows.page(params)
            if resource_names:
                _link_event_subjects(page["rows"], resource_names)
            kind_info = {"kind": resource.kind, "namespaced": resource.namespaced}
            yield {**kind_info, **page, "complete": mirror.is_complete}


def _link_event_subjects(rows: list[Json], resource_names: dict[tuple[str, str], str]) -> None:
    """Turn each row's subject into a reference for the page, or drop it if it cannot be opened."""
    for row in rows:
        group, kind, namespace, name = row.pop("subject")
        resource = resource_names.get((group, kind))
        if name and resource:
            row["subject"] = {"resource": resource, "namespace": namespace, "name": name}


async def _follow_usage(cluster: Cluster, selection: Selection, mirror: Mirror[Rows]) -> None:
    """Poll the metrics of a list's pods or nodes, less often if they are many."""
    path = path_of(usage.LISTED[selection.kind.name], selection.namespace)
    rows = mirror.store
    while not mirror.is_complete:
        await mirror.changes.after(mirror.changes.version)
    while True:
        items: list[Json] = []
        try:
            items = (await cluster.rest.get(path)).get("items") or []
            rows.note = ""
            rows.set_usage(usage.cells(items))
        except (ApiError, ValueError) as error:
            rows.note = f"CPU and memory are not available: {error}"
            rows.set_usage({})
        mirror.changes.notify()
        await asyncio.sleep(max(USAGE_INTERVAL_S, len(items) / PODS_PER_SECOND_MAX))
