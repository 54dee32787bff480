"""The web console's handlers for one object: its details, events, usage and Secret values."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from functools import partial

from pybernetes.client.rest import path_of
from pybernetes.machinery.errors import ApiError, BadRequest, Forbidden, NotFound
from pybernetes.machinery.resource import Json

from .cluster import Cluster
from .core import details, secrets
from .core import usage as metrics
from .core.events import newest
from .core.kinds import Kind
from .core.params import Events, Ref
from .core.tables import Objects
from .mirror import Selection

SAMPLE_INTERVAL_S = 2.0
SAMPLES_MAX = 300
PODS_PER_SECOND_MAX = 50
"""The most pods whose metrics are read per second; a large workload is sampled less often."""
NO_METRICS = "There are no metrics, because nothing is running or the node does not respond."

_ACCESS_REVIEWS_PATH = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"


async def describe(cluster: Cluster, ref: Ref) -> AsyncGenerator[Json]:
    """Yield an object's details."""
    kind, path = await cluster.locate(ref)
    retrying = cluster.connection.retrying
    with cluster.mirrors.private(Selection(kind, ref.namespace, ref.name), Objects()) as mirror:
        allowed = await retrying(partial(_allowed_actions, cluster, kind, ref))
        async for store in mirror.updates():
            obj = store.only()
            # The details begin with the columns that `kubectl get` shows for the object.
            cells = store.cells.get((ref.namespace, ref.name), ())
            facts = details.table_facts(store.columns, cells)
            value = await asyncio.to_thread(details.describe, kind, ref, obj, allowed)
            value["facts"] = facts + value["facts"]
            if obj and "scale" in kind.subresources:
                value["replicas"] = await retrying(partial(_replicas, cluster, kind, obj, path))
            yield value


async def _allowed_actions(cluster: Cluster, kind: Kind, ref: Ref) -> list[str]:
    """Return the actions, such as "scale", for which access reviews allow every permission."""
    required = details.required_permissions(kind, ref)
    allowed = {}
    permissions = (permission for needed in required.values() for permission in needed)
    for permission in dict.fromkeys(permissions):
        review = {"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview"}
        body = {**review, "spec": {"resourceAttributes": permission._asdict()}}
        response = await cluster.rest.request("POST", _ACCESS_REVIEWS_PATH, body=body)
        allowed[permission] = response.json()["status"].get("allowed", False)
    return [
        action
        for action, needed in required.items()
        if all(allowed[permission] for permission in needed)
    ]


async def _replicas(cluster: Cluster, kind: Kind, obj: Json, path: str) -> int | None:
    """Return the desired replicas of a scalable object; None if they cannot be read."""
    if kind.resource.group not in ("", "apps"):  # a CRD defines its own replicas path
        try:
            obj = await cluster.rest.get(f"{path}/scale")
        except ApiError as error:
            # The scale subresource responds with 500 if the object's replicas field is not set.
            if isinstance(error, Forbidden | NotFound) or error.http_code == 500:
                return None
            raise
    return int(obj.get("spec", {}).get("replicas", 0))


async def events(cluster: Cluster, ref: Events) -> AsyncGenerator[Json]:
    """Yield the Events about the object that `ref` names.

    If `ref.uid` is empty, the Events of earlier objects with the same name are included.
    """
    kind, _ = await cluster.locate(ref)
    fields = (("involvedObject.kind", kind.resource.kind), ("involvedObject.name", ref.name))
    selection = Selection(await cluster.kind("events"), ref.namespace, fields=fields)

    def is_about(event: Json) -> bool:
        api_version = event["involvedObject"].get("apiVersion") or ""
        uid = event["involvedObject"].get("uid")
        group, _, _ = api_version.rpartition("/")
        is_of_group = not api_version or group == kind.resource.group
        can_compare_uids = ref.uid and uid
        # A kubelet's events have the node's name in place of its UID.
        is_other_object = can_compare_uids and uid not in (ref.uid, ref.name)
        return is_of_group and not is_other_object

    with cluster.mirrors.private(selection, Objects()) as mirror:
        async for store in mirror.updates():
            yield {"events": newest(filter(is_about, store.objects.values()))}


async def usage(cluster: Cluster, ref: Ref) -> AsyncGenerator[Json]:
    """Yield the samples of CPU and memory usage since the view was opened."""
    kind, _ = await cluster.locate(ref)
    # Each sample has the Unix time, the cores and the bytes.
    samples: deque[tuple[float, float, int]] = deque(maxlen=SAMPLES_MAX)
    cpu_limit = 0.0
    memory_limit = 0
    with cluster.mirrors.private(Selection(kind, ref.namespace, ref.name), Objects()) as mirror:
        while True:
            usage_entries: list[Json] = []
            message = "The object does not exist."
            if obj := (await mirror.current()).only():
                usage_entries, message = await _measure(cluster, kind, obj)
            if obj and usage_entries:
                now_s = round(cluster.clock.now().timestamp(), 1)
                samples.append((now_s, *metrics.total(usage_entries)))
                cpu_limit, memory_limit = metrics.limits(kind, obj, len(usage_entries))
            limits = {"cpuLimit": cpu_limit, "memoryLimit": memory_limit}
            yield {"samples": list(samples), **limits, "message": message}
            await asyncio.sleep(max(SAMPLE_INTERVAL_S, len(usage_entries) / PODS_PER_SECOND_MAX))


async def _measure(cluster: Cluster, kind: Kind, obj: Json) -> tuple[list[Json], str]:
    """Return an object's metrics, or why there are none."""
    # The source is one object of the metrics API if it has a name, or else a label selector.
    source = metrics.source(kind, obj)
    if source is None:
        raise BadRequest(f"{kind.name} have no CPU or memory usage")
    path = path_of(source.resource, obj["metadata"].get("namespace", ""), source.name)
    try:
        response = await cluster.rest.get(
            path, {} if source.name else {"labelSelector": source.selector}
        )
    except Forbidden:
        raise
    except NotFound:
        return [], NO_METRICS
    except ApiError as error:
        return [], error.message
    items = [response] if source.name else response.get("items") or []
    if not items:
        return [], NO_METRICS
    return items, ""


async def secret(cluster: Cluster, ref: Ref) -> Json:
    """Return a Secret's values."""
    kind, path = await cluster.locate(ref)
    if kind.name != "secrets":
        raise BadRequest(f"{kind.name} are not Secrets")
    return {"values": secrets.values(await cluster.rest.get(path))}
