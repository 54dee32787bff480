"""The interface to types that have an OpenAPI schema instead of a protobuf message (CRDs)."""

from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Protocol

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json, Resource

from .shapes import Shape, ShapedType
from .types import Checker


class Handling(Checker, Protocol):
    """The schema operations for one version of a custom resource; all are synchronous.

    `Checker` contributes pruning, defaulting and the check of apply configurations.
    """

    @property
    def shape(self) -> Shape:
        """The structure that server-side apply uses for field ownership."""
        ...

    def restore(self, tree: Json) -> None:
        """Update an object stored under an older schema to the current one, in place.

        Fields that no longer match the schema are dropped.
        """
        ...

    def validate(self, obj: Json) -> Iterator[Cause]:
        """Yield the validation errors of a new object, excluding its metadata."""
        ...

    def validate_update(self, new: Json, old: Json, *, is_status: bool) -> Iterator[Cause]:
        """Yield the validation errors of an update; only of the status if `is_status`."""
        ...


class CustomType(ShapedType):
    """The type of one version of a custom resource. `make` compiles its schema on first use."""

    def __init__(self, resource: Resource, make: Callable[[], Handling]) -> None:
        # The inherited `__init__` reads a protobuf descriptor, which a custom resource lacks. It is
        # not called, and the attributes are set here instead.
        self.short_name = resource.kind
        self.package = resource.api_version
        self.group = resource.group
        self.version = resource.version
        self.json = ""
        # These describe a protobuf message. They stay empty, since `handling` has the schema.
        self.atomic = False
        self.kind = None
        self.own_fields = ()
        self.fields = {}
        self._make = make

    @cached_property
    def handling(self) -> Handling:  # type: ignore[override]
        """The compiled schema."""
        return self._make()

    def shape(self) -> Shape:
        return self.handling.shape
