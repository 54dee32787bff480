"""The interface to types that have an OpenAPI schema instead of a protobuf message (CRDs)."""

from collections.abc import Callable, Iterator
from typing import Protocol

from pybernetes.machinery.cached import cached_property
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json, Resource

from .normalise import Problem
from .shapes import Shape
from .types import Type


class Handling(Protocol):
    """What a schema says of the objects of one version of a custom resource; nothing here waits."""

    @property
    def shape(self) -> Shape:
        """How server-side apply divides objects among managers."""
        ...

    def normalise(self, tree: Json) -> list[Problem]:
        """Bring what was sent into the form that is stored, in place; return what is wrong.

        Unknown fields are pruned and reported, defaults are filled in. `apiVersion` and `kind` are
        known to be right.
        """
        ...

    def restore(self, tree: Json) -> None:
        """Bring what was stored under an elder schema into today's form, in place.

        Whatever does not fit any more is dropped.
        """
        ...

    def faults(self, config: Json) -> list[str]:
        """Return what of an applied configuration cannot be merged, each with its path."""
        ...

    def validate(self, obj: Json) -> Iterator[Cause]:
        """Yield what is wrong with a new object, its metadata aside."""
        ...

    def validate_update(self, new: Json, old: Json, *, is_status: bool) -> Iterator[Cause]:
        """Yield what is wrong with an update; of the status alone if it is one of that."""
        ...


class CustomType(Type):
    """The type of one version of a custom resource; its schema is read when somebody needs it."""

    def __init__(self, resource: Resource, make: Callable[[], Handling]) -> None:
        self.short_name = resource.kind
        self.package = resource.api_version
        self.group = resource.group
        self.version = resource.version
        self.json = ""
        self.atomic = False
        self.kind = None
        self.own_fields = ()
        self.fields = {}
        self._make = make

    @cached_property
    def handling(self) -> Handling:  # type: ignore[override]
        """What the schema says."""
        return self._make()
