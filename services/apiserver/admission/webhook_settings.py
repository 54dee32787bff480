"""The dependencies of the admission webhook plugins."""

from collections.abc import Callable
from dataclasses import field

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.primitives.dataclass import dataclass

from ..auth.authz import Authorizers
from ..backends.webhooks.client import Webhooks
from ..core.served_resources import ServedResources
from ..core.webhooks.outcomes import OutcomeRecorder
from .summary import Manifests, Objects
from .webhook_metrics import WebhookMetrics


@dataclass(frozen=True, slots=True)
class WebhookSettings:
    """The API server components that the webhook plugins use."""

    webhooks: Webhooks
    """The client that calls webhooks."""
    resources: ServedResources
    objects: Objects
    """The watch caches."""
    clock: Clock
    ids: Ids
    authorizers: Callable[[], Authorizers]
    """Returns the authorizers for match conditions; available once the server is serving."""
    record: OutcomeRecorder
    """Receives the outcome of each call, for the Events about failing webhooks."""
    metrics: WebhookMetrics = field(default_factory=WebhookMetrics)
    manifests: Manifests = field(default_factory=Manifests)
    """The webhooks and policies that come from files, and not from API objects."""
