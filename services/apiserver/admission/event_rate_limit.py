"""The EventRateLimit admission plugin: rejects Events above a rate limit."""

from pybernetes.component.clock import Clock
from pybernetes.machinery.errors import TooManyRequests
from pybernetes.machinery.resource import Json, Resource

from ..core.admission import event_limits
from ..writing.admission_chain import Attributes


class EventRateLimit:
    """Counts each write of an Event against token buckets, such as one per namespace or user."""

    name = "EventRateLimit"

    def __init__(self, configuration: Json, clock: Clock) -> None:
        """Read the limits from the plugin's configuration. Raises ValueError if it is invalid."""
        limits = configuration.get("limits") or ()
        if faults := event_limits.faults(limits):
            messages = ", ".join(f"{cause.field}: {cause.message}" for cause in faults)
            if len(faults) > 1:
                messages = f"[{messages}]"
            raise ValueError(f"EventRateLimit: {messages}")
        self._limits = [event_limits.Limit(limit) for limit in limits]
        self._clock = clock

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (resource.group, resource.plural, subresource)
        return verb in ("create", "update") and target == ("", "events", "")

    async def validate(self, attributes: Attributes) -> None:
        """Raise TooManyRequests if any limit is exceeded. The Event counts against all limits."""
        if attributes.dry_run or attributes.new is None:
            return
        user = attributes.user.name if attributes.user is not None else ""
        messages = []
        for limit in self._limits:
            key = limit.key(attributes.namespace, user, attributes.new)
            if not limit.try_accept(key, self._clock.monotonic_s()):
                messages.append(f"limit reached on type {limit.type} for key {key}")
        if messages:
            text = messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"
            raise TooManyRequests(text, retry_after_s=1)

    def cache_key(self, _: Attributes) -> None:
        """Return None, so that no verdict is reused: every Event must count against the limits."""
