"""The last-change-trigger-time annotation of Endpoints and EndpointSlices."""

from typing import Final

LAST_CHANGE_TRIGGER_TIME: Final = "endpoints.kubernetes.io/last-change-trigger-time"
"""The time of the change that caused the update; proxies measure their latency from it."""
