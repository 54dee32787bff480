"""The web console's `kubectl drain`, which reports its progress to the page.

If the page closes the request, the evictions stop and the node stays cordoned.
"""

from collections.abc import AsyncGenerator
from functools import partial

from pybernetes.client.rest import path_of
from pybernetes.machinery.errors import ApiError, Conflict, NotFound, TooManyRequests
from pybernetes.machinery.resource import Json, Resource

from .actions import node_path
from .cluster import Cluster
from .core import evictions
from .core.params import Drain
from .core.tables import Objects
from .mirror import Selection

RETRY_S = 2.0
"""The delay between attempts to evict a pod that a PDB protects."""


async def drain(cluster: Cluster, params: Drain) -> AsyncGenerator[Json]:
    """Cordon a node, evict its pods, and yield the progress until they are gone."""
    path = await node_path(cluster, params)
    kind = await cluster.kind("pods")
    selection = Selection(kind, fields=(("spec.nodeName", params.name),))
    with cluster.mirrors.private(selection, Objects()) as initial_mirror:
        # Only check the pods here: `choose` raises if the drain needs `force`, before anything has
        # changed. kubectl differs, and leaves the node cordoned when it refuses to drain it.
        evictions.choose((await initial_mirror.current()).objects.values(), force=params.force)
    await cluster.patch(path, {"spec": {"unschedulable": True}})
    # A new mirror lists the pods again, including any that arrived just before the cordon.
    with cluster.mirrors.private(selection, Objects()) as mirror:
        pods = evictions.choose((await mirror.current()).objects.values(), force=params.force)
        remaining = {pod["metadata"]["uid"]: pod for pod in pods}
        # The pods that still need an eviction, by UID, each with the reason of its last refusal.
        blocked = dict.fromkeys(remaining, "")
        retry_at_s = 0.0
        yield {"total": len(pods), "remaining": len(pods), "blocked": []}
        while remaining:
            if cluster.clock.monotonic_s() >= retry_at_s:
                for uid in blocked:
                    evict = partial(_evict, cluster, kind.resource, remaining[uid])
                    blocked[uid] = await cluster.connection.retrying(evict)
                retry_at_s = cluster.clock.monotonic_s() + RETRY_S
            existing = (await mirror.current()).objects.values()
            existing_uids = {pod["metadata"]["uid"] for pod in existing}
            version = mirror.changes.version
            remaining = {uid: pod for uid, pod in remaining.items() if uid in existing_uids}
            # An empty reason means that the eviction was accepted, so it is not repeated.
            blocked = {
                uid: reason for uid, reason in blocked.items() if reason and uid in remaining
            }
            yield {"total": len(pods), "remaining": len(remaining), "blocked": [*blocked.values()]}
            if remaining:
                # Wait until the pods change, or until it is time to retry the blocked evictions.
                await mirror.changes.after(version, RETRY_S if blocked else None)


async def _evict(cluster: Cluster, pods: Resource, pod: Json) -> str:
    """Return why the pod cannot be evicted yet; empty if it is evicted or gone."""
    path = path_of(pods, pod["metadata"]["namespace"], pod["metadata"]["name"], "eviction")
    try:
        await cluster.rest.request("POST", path, body=evictions.eviction(pod))
    except NotFound:
        return ""
    except (TooManyRequests, Conflict) as error:
        return evictions.describe_refusal(pod, error)
    except ApiError as error:
        causes = error.details.get("causes") or ()
        if any(cause.get("reason") == "NamespaceTerminating" for cause in causes):
            return evictions.describe_refusal(pod, error)
        error.message = evictions.describe_refusal(pod, error)
        raise
    return ""
