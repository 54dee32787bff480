"""VerticalPodAutoscaler (VPA) admission: sets a new pod's requests from the recommendation.

Upstream this is a separate webhook. A pod is left unchanged if the recommendation is unusable. The
changed pod is validated afterwards, like any other.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Final

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules import vertical_scaling

from ..core import trees
from ..core.watching.entry import Entry
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import WatchCache
from ..storage import paths
from ..writing.admission_chain import Attributes

AUTOSCALERS: Final = Resource(
    "autoscaling.k8s.io", "v1", "VerticalPodAutoscaler", "verticalpodautoscalers", namespaced=True
)
RANGES: Final = Resource("", "v1", "LimitRange", "limitranges", namespaced=True)
_INTERMEDIATE_OWNERS: Final = {
    ("apps", "ReplicaSet"): Resource("apps", "v1", "ReplicaSet", "replicasets", namespaced=True),
    ("batch", "Job"): Resource("batch", "v1", "Job", "jobs", namespaced=True),
}
"""Intermediate owners between a pod and its top-level workload."""
UPDATES: Final = "vpaUpdates"
"""Annotation that records which VPA set a pod's resources."""


class VerticalScaling:
    """The admission plugin. It applies the oldest active VPA that targets one of a pod's owners."""

    name = "VerticalPodAutoscaler"

    def __init__(self, cache_of: Callable[[Resource], WatchCache]) -> None:
        self._cache_of = cache_of

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Set the recommended resources on the pod's containers."""
        pod = attributes.new
        assert pod is not None
        autoscalers = self._entries_in(AUTOSCALERS, attributes.namespace)
        if not autoscalers or well_known.MIRROR_POD in trees.annotations_of(pod):
            return
        owners = set(self._owners(pod, attributes.namespace))
        for vpa in sorted((entry.tree() for entry in autoscalers), key=_oldest_first):
            target = _group_kind_name(trees.dict_at(vpa, "spec.targetRef"))
            if target in owners and vertical_scaling.mode_of(vpa) != "Off":
                limit_ranges = [
                    entry.tree() for entry in self._entries_in(RANGES, attributes.namespace)
                ]
                _set_recommended_resources(pod, vpa, limit_ranges)
                return

    def cache_key(self, attributes: Attributes) -> Hashable:
        """Return the key under which the result of admission may be cached; None forbids caching.

        In a namespace without VPAs, this plugin changes nothing, so any constant will do.
        """
        return None if self._entries_in(AUTOSCALERS, attributes.namespace) else True

    def _entries_in(self, resource: Resource, namespace: str) -> list[Entry]:
        """Return a namespace's objects from the watch cache. `Entry.tree()` decodes one."""
        cache = self._cache_of(resource)
        if not len(cache):
            return []
        return [*cache.select(paths.collection(resource, namespace), Selection(namespace))]

    def _owners(self, pod: Json, namespace: str) -> Iterator[tuple[str, str, str]]:
        """Yield the group, kind and name of each controller above a pod, the nearest first."""
        obj: Json | None = pod
        while obj is not None:
            refs = trees.list_at(obj, "metadata.ownerReferences")
            owner = next((ref for ref in refs if ref.get("controller")), None)
            if owner is None:
                return
            group, kind, name = _group_kind_name(owner)
            yield group, kind, name
            resource = _INTERMEDIATE_OWNERS.get((group, kind))
            if resource is None:
                return
            entry = self._cache_of(resource).get(paths.key(resource, namespace, name))
            obj = entry.tree() if entry is not None else None


def _set_recommended_resources(pod: Json, vpa: Json, limit_ranges: Sequence[Json]) -> None:
    """Set the recommended resources in place, within the LimitRanges, and annotate the pod."""
    updates = []
    for number, container in enumerate(trees.list_at(pod, "spec.containers")):
        resources = vertical_scaling.resources_of(container, vpa, limit_ranges)
        if resources is not None:
            container["resources"] = resources
            parts = [f"{name} request" for name in sorted(resources["requests"])]
            updates.append(f"container {number}: {', '.join(parts)}")
    if updates:
        text = f"Pod resources updated by {trees.name_of(vpa)}: {'; '.join(updates)}"
        metadata = trees.ensure(pod, "metadata")
        trees.ensure(metadata, "annotations")[UPDATES] = text


def _oldest_first(vpa: Json) -> tuple[str, str]:
    return trees.text_at(vpa, "metadata.creationTimestamp"), trees.name_of(vpa)


def _group_kind_name(reference: Json) -> tuple[str, str, str]:
    """Return the group, kind and name of an object reference."""
    group = trees.text_at(reference, "apiVersion").rpartition("/")[0]
    return group, trees.text_at(reference, "kind"), trees.text_at(reference, "name")
