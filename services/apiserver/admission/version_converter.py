"""Converts a request's objects to the version that a webhook or policy expects."""

from collections.abc import Sequence

from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.nulls import with_nulls
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Type

from ..core.admission.matching import RequestTarget
from ..core.served_resources import ServedResources
from ..core.webhooks.reviews import Kind
from ..core.writing import versions


class VersionConverter:
    """Looks up and converts between the served kinds and versions."""

    def __init__(self, resources: ServedResources) -> None:
        self._resources = resources

    def served(self, resource: Resource) -> ResourceType:
        """Return a resource's full definition, with its subresources. Raises NotFound."""
        return self._resources.find(resource.group, resource.version, resource.plural)

    def equivalents(self, target: RequestTarget) -> Sequence[Resource]:
        """Return the other versions and groups in which the same objects are served."""
        resource_type = self._resources.at(
            target.resource.group, target.resource.version, target.resource.plural
        )
        if resource_type is None:
            return ()
        stored = versions.stored_as(resource_type)
        return [
            other.resource
            for other in self._resources.all()
            if other.resource != target.resource
            and versions.stored_as(other) == stored
            and (not target.subresource or target.subresource in other.subresources)
        ]

    def kind_of(self, resource: Resource, subresource: str) -> Kind:
        """Return the kind of a request's objects; a subresource may have its own."""
        definition = self.served(resource).subresources.get(subresource)
        if definition is None or not definition.version:
            return Kind(resource.group, resource.version, resource.kind)
        return Kind(definition.group, definition.version, definition.kind)

    def type_of(self, resource: Resource, subresource: str) -> Type:
        """Return the schema of a request's objects."""
        return self._resources.scheme.type_of(self.served(resource), subresource)

    def with_nulls(
        self, obj: Json | None, subresource: str, resource: Resource, *, is_old: bool = False
    ) -> Json | None:
        """Return an object with the nulls that webhooks and policies see in Kubernetes.

        Go writes some unset fields as null, such as `lastProbeTime`; our objects omit them.
        `is_old` says that this is the stored object, and not the requested one.
        """
        if obj is None:
            return None
        shown: Json = with_nulls(self.type_of(resource, subresource), obj, is_stored=is_old)
        return shown

    def convert(
        self, obj: Json | None, subresource: str, source: Resource, target: Resource
    ) -> Json | None:
        """Convert an object to another served version. A kind such as Scale stays as it is."""
        if obj is None or source == target or self.kind_of(source, subresource).kind != source.kind:
            return obj
        stored = versions.to_storage(obj, self.served(source))
        return versions.from_storage(stored, self.served(target))
