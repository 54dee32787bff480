"""Ends a wait early if a node has refused a container (`contracts/gaps.py`).

Only a new cluster or a changed pod gets past such a refusal, so the wait could only time out.
"""

import asyncio
from collections.abc import Awaitable, Iterable
from contextlib import aclosing, suppress

from pybernetes.client.objects import ObjectsClient
from pybernetes.contracts.gaps import WAITING_REASON
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.tasks import leaves

PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
QUIET_S = 1.0
"""A wait that ends within this time makes no request for pods."""


class Refused(Exception):
    """A node has refused a pod; the message names the pod, the cause and the fix."""


async def unless_refused[T](
    waiting: Awaitable[T], client: ObjectsClient, namespace: str, pod_name: str = ""
) -> T:
    """Return the result of a wait, unless a pod of the namespace, or the named one, is refused.

    Raises Refused, and what the wait raises.
    """

    async def watch() -> None:
        await asyncio.sleep(QUIET_S)
        selector = f"metadata.name={pod_name}" if pod_name else "status.phase=Pending"
        with suppress(errors.ApiError):  # the wait has its own watch, which reports an outage
            raise Refused(await _next_refusal(client, namespace, selector))

    try:
        async with asyncio.TaskGroup() as tasks:
            watcher = tasks.create_task(watch())
            result = await waiting
            watcher.cancel()
    except BaseExceptionGroup as group:
        raise leaves(group)[0] from None
    return result


async def _next_refusal(client: ObjectsClient, namespace: str, selector: str) -> str:
    while True:
        pods, version = await client.list_raw_at(PODS, namespace, field_selector=selector)
        if refusal := _first_refusal(pods):
            return refusal
        events = client.watch_raw(
            PODS, namespace, resource_version=version, field_selector=selector
        )
        with suppress(errors.Gone):  # list again
            async with aclosing(events):
                async for event in events:
                    if event.type != "DELETED" and (refusal := _first_refusal([event.object])):
                        return refusal


def _first_refusal(pods: Iterable[Json]) -> str:
    for pod in pods:
        if pod["metadata"].get("deletionTimestamp"):
            continue
        status = pod.get("status", {})
        for key in ("initContainerStatuses", "containerStatuses"):
            for container in status.get(key, ()):
                waiting = container.get("state", {}).get("waiting", {})
                if waiting.get("reason") == WAITING_REASON:
                    return f"pod {pod['metadata']['name']} is refused: {waiting['message']}"
    return ""
