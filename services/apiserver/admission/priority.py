"""The Priority admission plugin: resolves a pod's PriorityClass; allows one default class."""

from typing import Final

from pybernetes.machinery.resource import Resource

from ..core import trees
from ..core.admission import priorities
from ..core.resources.priorityclasses import SYSTEM_PRIORITIES
from ..writing.admission_chain import Attributes
from .summary import CachedSummary, Objects

CLASSES: Final = Resource(
    "scheduling.k8s.io", "v1", "PriorityClass", "priorityclasses", namespaced=False
)


class Priority:
    """Mutates pods and validates PriorityClasses."""

    name = "Priority"

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._classes = CachedSummary(objects, CLASSES, priorities.classes)

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        if resource.plural == CLASSES.plural and resource.group == CLASSES.group:
            return not subresource
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Set the pod's priority. Raises Forbidden if its class does not exist."""
        if attributes.resource.plural != "pods" or attributes.new is None:
            return
        spec = trees.ensure(attributes.new, "spec")
        name = spec.get("priorityClassName") or ""
        classes = self._classes.get()
        if name and name not in classes.by_name:
            await self._objects.catch_up()  # the cache may not have a new class yet
            classes = self._classes.get()
        if name:
            priority_class = classes.by_name.get(name)
        else:
            priority_class = classes.default or priorities.PriorityClass()
        if priority_class is None:
            raise attributes.forbidden(f"no PriorityClass with name {name} was found")
        if reason := priorities.set_priority(spec, priority_class):
            raise attributes.forbidden(reason)

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for a second default class or the deletion of a system class."""
        if attributes.resource.plural != CLASSES.plural:
            return
        if attributes.new is None:  # a deletion
            if attributes.name in SYSTEM_PRIORITIES:
                raise attributes.forbidden("this is a system priority class and cannot be deleted")
            return
        default = self._classes.get().default
        if not attributes.new.get("globalDefault") or default is None:
            return
        if attributes.verb == "create" or default.name != trees.name_of(attributes.new):
            reason = f"PriorityClass {default.name} is already marked as default. "
            raise attributes.forbidden(f"{reason}Only one default can exist")

    def cache_key(self, attributes: Attributes) -> int:
        """Return a counter that grows with each PriorityClass change, to invalidate cached
        results.
        """
        return self._classes.changes
