"""The strategies of resources as they behaved in older Kubernetes releases.

Each class undoes a later change in the resource's regular strategy. The release table says, under
`strategies`, which release or feature gate brought that change, and `served_resources` picks the
strategy accordingly.
"""

from collections.abc import Mapping
from typing import ClassVar, Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.scheme import ResourceType

from .. import trees
from ..resource import Context, Strategy
from ..resources import apiextensions, autoscalers, pods, resourceslices, storageclasses
from ..resources.requirements import pod_resources


class _Crds(apiextensions.CustomResourceDefinitions):
    """CRDs have the default table columns, and CEL cost estimates assume no limit on names."""

    columns = Strategy.columns
    bounds_names = False


class _Hpas(autoscalers.HorizontalPodAutoscalers):
    """HPAs cannot scale to zero."""

    replicas_min = 1


class _Pods(pods.Pods):
    """Pod-level resources get their defaults on every write, and before mutating admission."""

    def default(self, obj: Json) -> None:
        super().default(obj)
        spec = obj["spec"]
        if "resources" in spec:
            spec["resources"] = pod_resources(spec)

    def prepare_pod_level(self, spec: Json, before: Json, ctx: Context) -> None:
        """Undo the defaults if the stored pod lacks them, so that they do not count as a change."""
        is_same = "resources" in before and spec.get("resources") == pod_resources(before)
        if is_same and not ctx.subresource:
            spec["resources"] = before["resources"]


class _ResourceSlices(resourceslices.ResourceSlices):
    """ResourceSlices cannot be selected by the name of their pool."""

    field_paths: ClassVar[Mapping[str, str]] = trees.without(
        resourceslices.ResourceSlices.field_paths, "spec.pool.name"
    )


class _StorageClasses(storageclasses.StorageClasses):
    """Tables mark every default StorageClass, not only the newest."""

    def arrange(self, rows: list[Json]) -> None:
        """Leave the rows as they are."""


@dataclass(frozen=True, slots=True, eq=False)
class OlderResource(ResourceType):
    """A built-in resource that does not have its latest strategy."""

    strategy: Strategy


STRATEGIES: Final[Mapping[str, Strategy]] = {
    "apiextensions.k8s.io/customresourcedefinitions": _Crds(),
    "autoscaling/horizontalpodautoscalers": _Hpas(),
    "pods": _Pods(),
    "resource.k8s.io/resourceslices": _ResourceSlices(),
    "storage.k8s.io/storageclasses": _StorageClasses(),
}
"""Each strategy, by its resource."""
