"""The outcome of a call to an admission or conversion webhook, and the Event for a failed one."""

import hashlib
from collections.abc import Callable
from datetime import datetime
from typing import Final, NamedTuple

from pybernetes.contracts import webhook_events
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json

MESSAGE_CHARACTERS_MAX: Final = 1024
_EVENT_NAME_HASH_LENGTH: Final = 16


class Outcome(NamedTuple):
    """The outcome of one call to a webhook."""

    plural: str
    """The resource of the object that configures the webhook, e.g. "customresourcedefinitions"."""
    name: str
    """The name of the object that configures the webhook."""
    webhook: str
    """The webhook's name; empty for a conversion webhook."""
    kind: str
    """The kind of the object in the request."""
    namespace: str
    """The namespace of the object in the request."""
    error: str = ""
    """Why the call failed; empty if it succeeded. A denial counts as a success."""

    @property
    def event_name(self) -> str:
        """A name that is the same for all calls of the webhook."""
        digest = hashlib.sha256(f"{self.plural}/{self.name}/{self.webhook}".encode()).hexdigest()
        return f"webhook.{digest[:_EVENT_NAME_HASH_LENGTH]}"


OutcomeRecorder = Callable[[Outcome], None]


def event_of(outcome: Outcome, configuration: Json, now: datetime) -> Json:
    """Return the Event for a failed call.

    `configuration` is the object that defines the webhook.
    """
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
        "firstTimestamp": timestamps.format(now),
        "lastTimestamp": timestamps.format(now),
    }
