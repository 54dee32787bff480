"""The Priority admission plugin: resolves a pod's PriorityClass; allows one default class."""

from typing import Final

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from ..core import trees
from ..core.admission import priorities
from ..core.resources.priorityclasses import SYSTEM_PRIORITIES
from .chain import Attributes
from .summary import Objects, Summary

CLASSES: Final = Resource(
    "scheduling.k8s.io", "v1", "PriorityClass", "priorityclasses", namespaced=False
)


class Priority:
    """Mutates pods and validates PriorityClasses."""

    name = "Priority"

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._classes = Summary(objects, CLASSES, priorities.classes)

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
        found = self._classes.get()
        if name and name not in found.by_name:
            await self._objects.fresh()
            found = self._classes.get()
        chosen = found.by_name.get(name) if name else found.default or priorities.PriorityClass()
        if chosen is None:
            raise _forbidden(attributes, f"no PriorityClass with name {name} was found")
        if why := priorities.set_priority(spec, chosen):
            raise _forbidden(attributes, why)

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for a second default class or the deletion of a system class."""
        if attributes.resource.plural != CLASSES.plural:
            return
        if attributes.new is None:
            if attributes.name in SYSTEM_PRIORITIES:
                raise _forbidden(
                    attributes, "this is a system priority class and cannot be deleted"
                )
            return
        default = self._classes.get().default
        if not attributes.new.get("globalDefault") or default is None:
            return
        if attributes.verb == "create" or default.name != trees.name_of(attributes.new):
            why = f"PriorityClass {default.name} is already marked as default. "
            raise _forbidden(attributes, f"{why}Only one default can exist")

    def basis(self, attributes: Attributes) -> int:
        """Return the PriorityClass change counter."""
        return self._classes.changes


def _forbidden(attributes: Attributes, why: str) -> errors.Forbidden:
    return errors.forbidden(attributes.resource, attributes.shown_name, why)
