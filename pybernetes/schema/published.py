"""The types through which CRDs appear in the OpenAPI documents.

A built-in type's schema is derived from its protobuf message. A CRD brings its schema along.
"""

from collections.abc import Callable, Mapping
from functools import cached_property

from pybernetes.machinery.resource import Json

from .types import Field, Type


class Published(Type):
    """A type for OpenAPI documents; its schemas are built lazily."""

    def __init__(
        self,
        group: str,
        version: str,
        kind: str,
        fields: Mapping[str, Field],
        make: Callable[[], Json],
        simplify: Callable[[], Json],
    ) -> None:
        """`make` builds the v3 schema and `simplify` the v2 schema.

        `fields` are those that refer to other types, whose schemas the document must include.
        """
        # `Type.__init__` reads a protobuf descriptor, so its attributes are set here instead.
        self.short_name = kind
        self.package = f"{group}/{version}"
        self.group = group
        self.version = version
        self.json = ""
        self.atomic = False
        self.kind = None
        self.own_fields = ()
        self.fields = fields
        self.openapi_name = ".".join([*reversed(group.split(".")), version, kind])
        """The schema's name in OpenAPI documents, such as `com.example.v1.Widget`."""
        self._make = make
        self._simplify = simplify

    @cached_property
    def schema(self) -> Json:
        """The OpenAPI v3 schema."""
        return self._make()

    @cached_property
    def simple_schema(self) -> Json:
        """The OpenAPI v2 schema."""
        return self._simplify()
