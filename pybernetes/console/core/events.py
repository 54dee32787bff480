"""Summarizes Events of core/v1 and events.k8s.io/v1 for the web console."""

import heapq
from collections.abc import Iterable

from pybernetes.machinery.resource import Json

EVENTS_MAX = 50
_SECONDS_CHARS = len("2026-01-01T00:00:00")


def last_seen(event: Json) -> str:
    """Return when an Event last occurred, in RFC 3339 without fractions."""
    timestamp: str = (
        (event.get("series") or {}).get("lastObservedTime")
        or event.get("lastTimestamp")
        or event.get("deprecatedLastTimestamp")
        or event.get("eventTime")
        or event["metadata"]["creationTimestamp"]
    )
    return timestamp[:_SECONDS_CHARS] + "Z"


def subject(event: Json) -> tuple[str, str, str, str]:
    """Return the group, kind, namespace and name of the object that an Event is about."""
    ref = event.get("involvedObject") or event.get("regarding") or {}
    group, _, _version = ref.get("apiVersion", "").rpartition("/")
    return group, ref.get("kind", ""), ref.get("namespace", ""), ref.get("name", "")


def newest(events: Iterable[Json]) -> list[Json]:
    """Return the newest events first, as `ObjectEvent`s of static/protocol.d.ts."""

    def recency(event: Json) -> tuple[str, int, str]:
        version = event["metadata"].get("resourceVersion", "")
        # Within a second the resourceVersion decides; its length makes it sort as a number.
        return last_seen(event), len(version), version

    return [
        {
            **{key: event.get(key) or "" for key in ("type", "reason", "message")},
            "count": (event.get("series") or event).get("count") or 1,
            "last": last_seen(event),
        }
        for event in heapq.nlargest(EVENTS_MAX, events, key=recency)
    ]
