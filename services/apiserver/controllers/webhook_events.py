"""Keeps a Warning event for each webhook whose last call failed.

Differs: Kubernetes tells only the client, which is often a controller that retries silently.
"""

import asyncio
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.contracts.webhook_events import NAMESPACE

from ..core.webhooks.outcomes import Outcome, event_of
from .bootstrap import Bootstrap

PAUSE_S: Final = 1.0
"""The shortest interval between two writes of an event."""
_EVENTS: Final = ("", "v1", "events", NAMESPACE)
"""The group, version, plural and namespace of the Events, as `Bootstrap`'s methods take them."""


class WebhookEvents:
    """Writes the Events in the background and without admission, which may be what fails."""

    def __init__(self, bootstrap: Bootstrap, clock: Clock) -> None:
        self._bootstrap = bootstrap
        self._clock = clock
        self._pending: dict[str, Outcome] = {}
        """The latest outcome to write, by the name of its Event."""
        self._changed = asyncio.Event()

    def record(self, outcome: Outcome) -> None:
        """Note a call. A success causes a write only if it follows a failure."""
        name = outcome.event_name
        if outcome.error or name in self._pending or self._bootstrap.find(*_EVENTS, name):
            self._pending[name] = outcome
            self._changed.set()

    async def run(self) -> None:
        """Write until cancelled."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            written = dict(self._pending)
            for outcome in written.values():
                await self._write(outcome)
            # Outcomes stay pending until the cache has their Events. Otherwise `record` would
            # overlook a success that follows at once.
            await asyncio.sleep(PAUSE_S)
            # Keep only the outcomes that `record` has added or replaced in the meantime.
            self._pending = {
                name: outcome
                for name, outcome in self._pending.items()
                if outcome is not written.get(name)
            }

    async def _write(self, outcome: Outcome) -> None:
        """Write the Event of a failure, or else delete it.

        The Event is about the webhook's configuration, which for a conversion webhook is a CRD.
        """
        is_admission = bool(outcome.webhook)  # a conversion webhook has no name
        group = "admissionregistration.k8s.io" if is_admission else "apiextensions.k8s.io"
        configuration = self._bootstrap.find(group, "v1", outcome.plural, "", outcome.name)
        if outcome.error and configuration:
            await self._bootstrap.put(*_EVENTS, event_of(outcome, configuration, self._clock.now()))
        else:
            await self._bootstrap.delete(*_EVENTS, outcome.event_name)
