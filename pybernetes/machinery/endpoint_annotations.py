"""The last-change-trigger-time annotation of Endpoints and EndpointSlices."""

from typing import Final

TRIGGERED: Final = "endpoints.kubernetes.io/last-change-trigger-time"
"""Tells proxies since when they are late."""
