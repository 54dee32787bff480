"""The scale target of an autoscaler: an object of any kind with a scale subresource."""

from functools import lru_cache
from typing import Any, ClassVar, Protocol

import msgspec

from pybernetes.api.autoscaling_v1 import Scale
from pybernetes.machinery.resource import Resource


class Target(Protocol):
    """A scaleTargetRef, in any API version."""

    @property
    def api_version(self) -> str:
        """The target's apiVersion; only its group is used."""
        ...

    @property
    def kind(self) -> str:
        """The kind of the target."""
        ...

    @property
    def name(self) -> str:
        """The name of the target."""
        ...


_SCALE_TYPES_MAX = 1_000


class TargetScale(Scale, frozen=True, kw_only=True):
    """A Scale that carries its parent object's resource, so that it can be patched."""

    resource: ClassVar[Resource]


@lru_cache(maxsize=_SCALE_TYPES_MAX)
def scale_type(resource: Resource) -> type[TargetScale]:
    """Return a Scale subclass whose `resource` is the given one, such as deployments.

    The client takes a request's resource from the object's class, so each resource needs its own
    class.
    """
    struct: Any = msgspec.defstruct(
        "Scaled",
        [],
        bases=(TargetScale,),
        namespace={"resource": resource},
        frozen=True,
        kw_only=True,
    )
    kind: type[TargetScale] = struct
    return kind
