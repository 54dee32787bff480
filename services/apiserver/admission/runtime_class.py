"""The RuntimeClass admission plugin: adds the class's overhead and scheduling constraints."""

from typing import Final

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.admission import runtime_classes
from ..storage import paths
from .chain import Attributes
from .summary import Objects

CLASSES: Final = Resource("node.k8s.io", "v1", "RuntimeClass", "runtimeclasses", namespaced=False)


class RuntimeClass:
    """Both a mutating and a validating plugin."""

    name = "RuntimeClass"

    def __init__(self, objects: Objects) -> None:
        self._objects = objects

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Apply the RuntimeClass to the pod. Raises Forbidden if it is missing or conflicts."""
        spec = trees.members(attributes.new, "spec")
        runtime = await self._class(attributes, spec)
        if runtime is not None and (why := runtime_classes.complete(spec, runtime)):
            raise _forbidden(attributes, why)

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden if the pod's overhead differs from the RuntimeClass's."""
        spec = trees.members(attributes.new, "spec")
        if "runtimeClassName" not in spec and "overhead" not in spec:
            return
        if why := runtime_classes.fault(spec, await self._class(attributes, spec)):
            raise _forbidden(attributes, why)

    def basis(self, attributes: Attributes) -> int | None:
        """Return the revision of the pod's class; 0 without one."""
        name = trees.text(attributes.new, "spec.runtimeClassName")
        if not name:
            return 0
        found = self._objects.of(CLASSES).get(paths.key(CLASSES, "", name))
        return found.revision if found is not None else None

    async def _class(self, attributes: Attributes, spec: Json) -> Json | None:
        name = spec.get("runtimeClassName")
        if name is None:
            return None
        cache, key = self._objects.of(CLASSES), paths.key(CLASSES, "", name)
        found = cache.get(key)
        if found is None:
            await self._objects.fresh()
            found = cache.get(key)
        if found is None:
            raise _forbidden(attributes, f'pod rejected: RuntimeClass "{name}" not found')
        return found.tree()


def _forbidden(attributes: Attributes, why: str) -> errors.Forbidden:
    return errors.forbidden(attributes.resource, attributes.shown_name, why)
