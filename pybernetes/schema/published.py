"""Types built from published OpenAPI schemas instead of protobuf messages: those of CRDs."""

from collections.abc import Callable, Mapping

from pybernetes.machinery.cached import cached_property
from pybernetes.machinery.resource import Json

from .types import Field, Type


class Published(Type):
    """A type for the documents of OpenAPI; its schemas are made when a document is."""

    def __init__(
        self,
        group: str,
        version: str,
        kind: str,
        fields: Mapping[str, Field],
        make: Callable[[], Json],
        simplify: Callable[[], Json],
    ) -> None:
        """Take what makes the schemas of OpenAPI v3 and v2; `fields`: those that refer to types."""
        self.short_name = kind
        self.package = f"{group}/{version}"
        self.group = group
        self.version = version
        self.json = ""
        self.atomic = False
        self.kind = None
        self.own_fields = ()
        self.fields = fields
        self.called = ".".join([*reversed(group.split(".")), version, kind])
        """What Kubernetes calls the schema."""
        self._make = make
        self._simplify = simplify

    @cached_property
    def schema(self) -> Json:
        """The schema as OpenAPI v3 has it."""
        return self._make()

    @cached_property
    def simple_schema(self) -> Json:
        """The schema as OpenAPI v2 has it."""
        return self._simplify()
