"""The outcome of a call to an admission or conversion webhook, and its event."""

import hashlib
from collections.abc import Callable
from datetime import datetime
from typing import Final, NamedTuple

from pybernetes.contracts import webhook_events
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json

MESSAGE_CHARACTERS_MAX: Final = 1024
_NAME_CHARACTERS: Final = 16


class Outcome(NamedTuple):
    """One call. A denial is not an error."""

    plural: str
    """The resource of the object that configures the webhook."""
    name: str
    webhook: str
    """Empty for a conversion webhook."""
    kind: str
    """The kind, and next the namespace, of the object in the request."""
    namespace: str
    error: str = ""

    @property
    def event_name(self) -> str:
        """A name that is the same for all calls of the webhook."""
        digest = hashlib.sha256(f"{self.plural}/{self.name}/{self.webhook}".encode()).hexdigest()
        return f"webhook.{digest[:_NAME_CHARACTERS]}"


Record = Callable[[Outcome], None]


def event_of(outcome: Outcome, configuration: Json, now: datetime) -> Json:
    """Return the event for a failed call."""
    involved = {key: configuration[key] for key in ("apiVersion", "kind")}
    involved |= {key: configuration["metadata"][key] for key in ("name", "uid", "resourceVersion")}
    if outcome.webhook:
        involved["fieldPath"] = f"webhooks{{{outcome.webhook}}}"
    return {
        "metadata": {"name": outcome.event_name, "namespace": webhook_events.NAMESPACE},
        "type": "Warning",
        "reason": webhook_events.REASON,
        "message": outcome.error[:MESSAGE_CHARACTERS_MAX],
        "involvedObject": involved,
        "related": {"kind": outcome.kind, "namespace": outcome.namespace},
        "source": {"component": "apiserver"},
        "count": 1,
        **dict.fromkeys(("firstTimestamp", "lastTimestamp"), timestamps.format(now)),
    }
