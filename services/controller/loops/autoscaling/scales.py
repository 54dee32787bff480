"""Reads the `scale` subresource and the pod selector of the workload that an autoscaler targets."""

import msgspec

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors, labels
from pybernetes.machinery.resource import Json, Resource

from ...core.autoscaling.targets import Target, TargetScale, scale_type
from ...discovery import DiscoveredResources

WITHOUT_SCALE = frozenset({("apps", "DaemonSet"), ("batch", "Job"), ("batch", "CronJob")})
"""Workloads that have pods, but no Scale."""


class Scales:
    """Reads the Scale of a target of any kind, resolved through discovery."""

    def __init__(self, client: ObjectsClient, discovery: DiscoveredResources) -> None:
        self._client = client
        self._discovery = discovery

    async def get(self, namespace: str, target: Target) -> TargetScale:
        """Return the target's Scale. Raises the server's ApiError.

        Kubernetes: `scaleForResourceMappings`.
        """
        resource = await self.resource(target)
        tree = await self._client.get_raw(resource, target.name, namespace, subresource="scale")
        return msgspec.convert(tree, scale_type(resource))

    async def pods(self, namespace: str, target: Target) -> tuple[str, int | None]:
        """Return the target's pod selector, and its desired replicas (None without a Scale).

        Raises the server's ApiError.
        """
        resource = await self.resource(target)
        if (resource.group, resource.kind) in WITHOUT_SCALE:
            tree = await self._client.get_raw(resource, target.name, namespace)
            return str(_selector(tree["spec"])), None
        scale = await self.get(namespace, target)
        return scale.status.selector, scale.spec.replicas

    async def resource(self, target: Target) -> Resource:
        """Return the resource of an object's kind. Raises NotFound."""
        group = target.api_version.rpartition("/")[0]
        resource = await self._discovery.of_kind(group, target.kind)
        if resource is None:
            raise errors.NotFound(f'no matches for kind "{target.kind}" in group "{group}"')
        return resource


def _selector(spec: Json) -> labels.Selector:
    """Return the pod selector of a DaemonSet, a Job or a CronJob."""
    if "jobTemplate" in spec:
        template = spec["jobTemplate"]["spec"]["template"]
        return labels.from_map((template.get("metadata") or {}).get("labels") or {})
    return labels.from_label_selector(spec.get("selector"))
