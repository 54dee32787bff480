"""Finds the node agent's Warning events about one run of a container.

`pybernetes why` uses the events as evidence.
"""

from datetime import datetime, timedelta
from typing import Final

from pybernetes.api.core_v1 import Pod

from .inquiry import Inquiry, clamp_time, first_seen, last_seen, message_of

AT_CREATION: Final = ("NotIsolated", "ImageArchitectureMismatch", "HostAppArmorProfile")
"""The events that are recorded before the container starts."""
CREATION_MAX: Final = timedelta(seconds=30)
"""How long such an event may precede the start."""


def find_message(
    inquiry: Inquiry, pod: Pod, container: str, started: datetime | None, reason: str
) -> str | None:
    """Return the message of the newest event with this reason; None if the run has no such event.

    Events remain after their cause is fixed, so those from before `started` do not count. In a
    crash loop, however, repeated events may be dropped by rate limiting. There, every event since
    the loop's first back-off counts.
    """
    since = clamp_time(started)
    if reason in AT_CREATION:
        since -= CREATION_MAX
    if back_offs := inquiry.warning_events(pod, "BackOff"):
        since = min(since, first_seen(back_offs[0]))
    for event in inquiry.warning_events(pod, reason):
        # The field path has the form `spec.containers{NAME}`.
        if event.involved_object.field_path.endswith(f"{{{container}}}"):
            return message_of(event) if last_seen(event) >= since else None
    return None
