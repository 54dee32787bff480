"""The scale target of an autoscaler: an object of any kind with a scale subresource."""

from functools import cache
from typing import Any, ClassVar, Protocol

import msgspec

from pybernetes.api.autoscaling_v1 import Scale
from pybernetes.machinery.resource import Resource


class Target(Protocol):
    """A reference to what is scaled, in any version."""

    @property
    def api_version(self) -> str:
        """Its group counts."""
        ...

    @property
    def kind(self) -> str:
        """Its kind."""
        ...

    @property
    def name(self) -> str:
        """Its name."""
        ...


class Scaled(Scale, frozen=True, kw_only=True):
    """The Scale of an object; its resource is the object's, so that it can be written."""

    resource: ClassVar[Resource]


@cache
def scaled(resource: Resource) -> type[Scaled]:
    """Return the type of the Scales of a resource."""
    made: Any = msgspec.defstruct(
        "Scaled", [], bases=(Scaled,), namespace={"resource": resource}, frozen=True, kw_only=True
    )
    kind: type[Scaled] = made
    return kind
