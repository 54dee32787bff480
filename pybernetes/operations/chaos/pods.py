"""Kills a pod that a label selector matches, and notices its replacement."""

from contextlib import suppress

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.errors import Conflict, NotFound

GRACE_PERIOD_S = 1
"""As in `kubectl delete --now`. With 0, a StatefulSet could run the pod twice."""


class Selection:
    """The pods of one namespace that match a selector. The methods raise ApiError."""

    def __init__(self, client: ObjectsClient, namespace: str, selector: str) -> None:
        self._client = client
        self._namespace = namespace
        self._selector = selector
        self._uids_at_choice: set[str] = set()

    async def choose(self, position: float) -> Pod:
        """Return the running pod at a position in [0, 1), by name. Raises ClusterError."""
        pods = await self._list()
        self._uids_at_choice = {pod.metadata.uid for pod in pods}
        running = sorted(filter(_is_running, pods), key=lambda pod: pod.metadata.name)
        if not running:
            raise ClusterError(
                f'no running pod in the namespace "{self._namespace}" matches {self._selector}'
            )
        for pod in running:
            if not pod.metadata.owner_references:
                raise ClusterError(
                    f"the pod {pod.metadata.name} has no owner, so nothing would replace it"
                )
        return running[int(position * len(running))]

    async def kill(self, pod: Pod) -> None:
        """Delete a pod. Idempotent."""
        with suppress(NotFound, Conflict):  # it is gone, or has a successor of the same name
            await self._client.delete(
                Pod,
                pod.metadata.name,
                self._namespace,
                uid=pod.metadata.uid,
                grace_period_s=GRACE_PERIOD_S,
            )

    async def is_replaced(self) -> bool:
        """Return whether a pod that did not match at `choose` now matches, and works."""
        new = (pod for pod in await self._list() if pod.metadata.uid not in self._uids_at_choice)
        return any(is_ready(pod) or pod.status.phase == "Succeeded" for pod in new)

    async def _list(self) -> list[Pod]:
        listed = await self._client.list(Pod, self._namespace, label_selector=self._selector)
        return listed.items


def _is_running(pod: Pod) -> bool:
    return pod.status.phase == "Running" and pod.metadata.deletion_timestamp is None
