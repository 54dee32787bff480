"""The RuntimeClass admission plugin: adds the class's overhead and scheduling constraints."""

from typing import Final

from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.admission import runtime_classes
from ..storage import paths
from ..writing.admission_chain import Attributes
from .summary import Objects

CLASSES: Final = Resource("node.k8s.io", "v1", "RuntimeClass", "runtimeclasses", namespaced=False)


class RuntimeClass:
    """Applies a pod's RuntimeClass when mutating, and checks its overhead when validating."""

    name = "RuntimeClass"

    def __init__(self, objects: Objects) -> None:
        self._objects = objects

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Apply the RuntimeClass to the pod. Raises Forbidden if it is missing or conflicts."""
        spec = trees.dict_at(attributes.new, "spec")
        runtime = await self._class_of(attributes, spec)
        if runtime is not None and (reason := runtime_classes.complete(spec, runtime)):
            raise attributes.forbidden(reason)

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden if the pod's overhead differs from the RuntimeClass's."""
        spec = trees.dict_at(attributes.new, "spec")
        if "runtimeClassName" not in spec and "overhead" not in spec:
            return
        if reason := runtime_classes.fault(spec, await self._class_of(attributes, spec)):
            raise attributes.forbidden(reason)

    def cache_key(self, attributes: Attributes) -> int | None:
        """Return what a cached result of this plugin depends on: the revision of the pod's class.

        It is 0 if the pod names no class. It is None, which prevents caching, if the class is
        missing.
        """
        name = trees.text_at(attributes.new, "spec.runtimeClassName")
        if not name:
            return 0
        entry = self._objects.of(CLASSES).get(paths.key(CLASSES, "", name))
        return entry.revision if entry is not None else None

    async def _class_of(self, attributes: Attributes, spec: Json) -> Json | None:
        """Return the pod's RuntimeClass; None if it names none.

        Raises Forbidden if it is missing.
        """
        name = spec.get("runtimeClassName")
        if name is None:
            return None
        cache = self._objects.of(CLASSES)
        key = paths.key(CLASSES, "", name)
        entry = cache.get(key)
        if entry is None:  # the cache may not have a new class yet
            await self._objects.catch_up()
            entry = cache.get(key)
        if entry is None:
            raise attributes.forbidden(f'pod rejected: RuntimeClass "{name}" not found')
        return entry.tree()
