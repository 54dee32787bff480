"""Finds the desired replicas of a pod's controller, whatever its kind.

Source: Kubernetes pkg/controller/disruption/disruption.go, finders.
"""

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.machinery import errors

from ...core.ownership import controller_of
from ..parts import ControllerContext


class Scales:
    """Looks up a controller's replicas in the caches, or else through its scale subresource."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._caches = context.caches
        self._discovery = context.discovery

    async def of(self, ref: OwnerReference, namespace: str) -> int | str:
        """Return the controller's desired replicas, or an error message."""
        if (ref.api_version, ref.kind) == (
            ReplicaSet.resource.api_version,
            ReplicaSet.resource.kind,
        ):
            scale = self._of_replicaset(ref, namespace)
            if scale is not None:
                return scale
        return await self._from_scale_subresource(ref, namespace)

    def _of_replicaset(self, ref: OwnerReference, namespace: str) -> int | None:
        """Return the replicas of the owning Deployment, which may be mid-rollout, else its own."""
        rs = self._caches.replicasets.get(namespace, ref.name)
        if rs is None or rs.metadata.uid != ref.uid:
            return None
        parent = controller_of(rs.metadata)
        if parent is not None and parent.kind == Deployment.resource.kind:
            owner = self._caches.deployments.get(namespace, parent.name)
            if owner is not None and owner.metadata.uid == parent.uid:
                return _replicas(owner.spec.replicas)
        return _replicas(rs.spec.replicas)

    async def _from_scale_subresource(self, ref: OwnerReference, namespace: str) -> int | str:
        resource = await self._discovery.of_version(ref.api_version, ref.kind)
        if resource is None:
            return f'no matches for kind "{ref.kind}" in version "{ref.api_version}"'
        try:
            scale = await self._client.get_raw(resource, ref.name, namespace, subresource="scale")
        except errors.NotFound as error:
            # the subresource is missing, not the object
            if error.details is None or not error.details.get("name"):
                name = errors.qualified(resource.group, resource.plural)
                return f"{name} does not implement the scale subresource"
            scale = {"metadata": {}}
        if scale["metadata"].get("uid") != ref.uid:
            return f"{ref.kind} {ref.name}, the controller of selected pods, was not found"
        return int(scale.get("spec", {}).get("replicas", 0))


def _replicas(replicas: int | None) -> int:
    return 1 if replicas is None else replicas
