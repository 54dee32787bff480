"""The views `namespaces` and `list`, and the call `kinds`."""

from collections.abc import AsyncGenerator
from functools import partial

from pybernetes.machinery.errors import Forbidden, MethodNotAllowed
from pybernetes.machinery.resource import Json

from .cluster import Cluster
from .core.kinds import to_json
from .core.params import Listing, Nothing
from .core.rows import Rows
from .mirror import Selection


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


async def namespaces(cluster: Cluster, params: Nothing) -> AsyncGenerator[Json, None]:
    """Yield the names of the namespaces."""
    try:
        with cluster.mirrors.shared(Selection(await cluster.kind("namespaces")), Rows) as mirror:
            async for rows in mirror.updates():
                yield {"names": rows.names(), "all": True}
    except Forbidden:
        yield {"names": [cluster.namespace], "all": False}


async def table(cluster: Cluster, params: Listing) -> AsyncGenerator[Json, None]:
    """Yield one page of a resource's objects. A cluster-scoped resource ignores the namespace."""
    kind = await cluster.kind(params.resource)
    if "list" not in kind.verbs:
        raise MethodNotAllowed(f"{kind.name} cannot be listed")
    resource = kind.resource
    selection = Selection(kind, params.namespace if resource.namespaced else "")
    with cluster.mirrors.shared(selection, partial(Rows, kind.name)) as mirror:
        async for rows in mirror.updates(partial=True):
            kind_info = {"kind": resource.kind, "namespaced": resource.namespaced}
            yield {**kind_info, **rows.page(params), "complete": mirror.is_complete}
