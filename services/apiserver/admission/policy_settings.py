"""The dependencies of the admission policy plugins."""

from collections.abc import Callable

from pybernetes.machinery.dataclass import dataclass

from ..auth.authz import Authorizers
from ..served_resources import ServedResources
from .summary import Objects


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicySettings:
    """The parts of the server that are needed."""

    objects: Objects
    resources: ServedResources
    authorizers: Callable[[], Authorizers]
    """Whom expressions ask; they are there once the server serves."""
