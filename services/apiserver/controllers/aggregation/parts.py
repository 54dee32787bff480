"""The server components that the aggregation layer uses."""

import random
from collections import Counter

from pybernetes.component.clock import Clock
from pybernetes.component.tls import TlsFiles
from pybernetes.primitives.dataclass import dataclass

from ...backends.webhooks.client import Webhooks
from ...core.served_resources import ServedResources
from ...http.documents import Documents
from ...storage.cache import Caches
from ...writing.registry import Registry
from .local_services import LocalServices


@dataclass(frozen=True, slots=True)
class Parts:
    """The dependencies of the APIService controllers."""

    local: LocalServices
    """Maintains the APIServices of the groups that this server serves itself."""
    resources: ServedResources
    registry: Registry
    caches: Caches
    webhooks: Webhooks
    clock: Clock
    rng: random.Random
    tls: TlsFiles | None
    documents: Documents
    """The discovery and OpenAPI documents, which include aggregated groups."""
    outages: Counter[tuple[str, str]]
    """How often an APIService became unavailable, by its name and the reason."""
