"""The dependencies of the admission policy plugins."""

from collections.abc import Callable
from dataclasses import field

from pybernetes.primitives.dataclass import dataclass

from ..auth.authz import Authorizers
from ..core.served_resources import ServedResources
from .summary import Manifests, Objects


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicySettings:
    """The API server components that the policy plugins use."""

    objects: Objects
    """The watch caches, from which the plugins read stored objects."""
    resources: ServedResources
    authorizers: Callable[[], Authorizers]
    """Returns the authorizers for CEL checks; available once the server is serving."""
    manifests: Manifests = field(default_factory=Manifests)
    """The admission webhooks and policies that come from files instead of the API."""
