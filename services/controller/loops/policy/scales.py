"""Finds the desired replicas of a pod's controller of any kind, for PodDisruptionBudgets.

Source: Kubernetes pkg/controller/disruption/disruption.go, finders.
"""

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.machinery import errors

from ...caches import owners_of
from ...core.ownership import controller_of
from ...core.workloads import rollout
from ..parts import ControllerContext


class Scales:
    """Looks up a controller's replicas in the caches, or else through its scale subresource."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._caches = context.caches
        self._discovery = context.discovery

    async def of(self, ref: OwnerReference, pod: Pod) -> tuple[str, int | str]:
        """Return the uid of a pod's workload, and its desired replicas or an error message.

        `ref` names the pod's controller. That controller is the workload, unless it is a ReplicaSet
        of a Deployment: then the Deployment is.

        Kubernetes: `getPodReplicaSet`, `getPodDeployment`.
        """
        rs = self._caches.replicasets.get(pod.metadata.namespace, ref.name)
        if rs is None or rs.metadata.uid != ref.uid:
            return ref.uid, await self._from_scale_subresource(ref, pod)
        # For an orphan, `owners_of` would yield the Deployments that might adopt it.
        deployments = owners_of(self._caches.deployments, rs) if controller_of(rs.metadata) else ()
        workload: Deployment | ReplicaSet = next(iter(deployments), rs)
        return workload.metadata.uid, rollout.replicas(workload)

    async def _from_scale_subresource(self, ref: OwnerReference, pod: Pod) -> int | str:
        """Return the desired replicas of any scalable owner, or an error message.

        Kubernetes: `getScaleController`.
        """
        namespace = pod.metadata.namespace
        resource = await self._discovery.of_version(ref.api_version, ref.kind)
        if resource is None:
            return f'no matches for kind "{ref.kind}" in version "{ref.api_version}"'
        try:
            scale = await self._client.get_raw(resource, ref.name, namespace, subresource="scale")
        except errors.NotFound as error:
            # An error that names no object means that the subresource is missing.
            if error.details is None or not error.details.get("name"):
                name = errors.qualified(resource.group, resource.plural)
                return f"{name} does not implement the scale subresource"
            scale = {"metadata": {}}  # the owner is gone, which the check of the uid reports
        except errors.ApiError as error:
            # Raising would cause a retry, and leave the old disruptionsAllowed in force meanwhile.
            return error.message
        if scale["metadata"].get("uid") != ref.uid:
            return f'found no controllers for pod "{pod.metadata.name}"'
        return int(scale.get("spec", {}).get("replicas", 0))
