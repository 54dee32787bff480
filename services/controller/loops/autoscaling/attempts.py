"""Performs the autoscalers' writes that the API server may refuse, such as an eviction.

A failed action normally aborts the reconcile. For TryPatch and TryEvict, the error is stored in the
action's `outcome` instead, where the reconciler reads it.
"""

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json

from ...core.actions import Action
from ...core.autoscaling.attempts import TryEvict, TryPatch
from ...perform import RecordWrite
from ...shell import Perform

log = get_logger("autoscaling")


class Attempts:
    """Wraps `perform`, which executes actions, to catch the refusal of a TryPatch or TryEvict."""

    def __init__(self, perform: Perform, client: ObjectsClient) -> None:
        self._perform = perform
        self._client = client

    async def __call__(self, action: Action, record_write: RecordWrite) -> None:
        """Perform one action; raises when the server cannot be reached."""
        try:
            if isinstance(action, TryEvict):
                await self._evict(action, record_write)
            else:
                await self._perform(action, record_write)
        except errors.Unavailable, errors.Timeout:
            raise
        except errors.ApiError as error:
            if not isinstance(action, TryPatch | TryEvict):
                raise
            action.outcome.error = error.message

    async def _evict(self, action: TryEvict, record_write: RecordWrite) -> None:
        meta = action.obj.metadata
        eviction: Json = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": meta.name, "namespace": meta.namespace},
            "deleteOptions": {"preconditions": {"uid": meta.uid}},
        }
        await self._client.create_raw(
            Pod.resource, eviction, meta.namespace, subresource="eviction", name=meta.name
        )
        record_write(action.obj, is_deleted=True)
        log.info("evicted", namespace=meta.namespace, name=meta.name)
