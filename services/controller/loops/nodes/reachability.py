"""Tracks whether the control plane was up; only then do a node's missed heartbeats count."""

import asyncio
from datetime import datetime

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.primitives.dataclass import dataclass

from ...config import Config
from ..parts import ControllerContext, Loop

LATE_S = 1.0
"""The probe delay that indicates a stall of the API server, the store or this process."""

RENEWAL_WAIT_S = 0.1
"""Extra delay of a probe, so that a Lease renewal that is due then can make it unnecessary."""

_NEVER = float("-inf")
"""A response time so long ago that it always counts as a gap."""
log = get_logger("node-lifecycle")


class Reachability:
    """Tracks since when the API server has been responding without a gap.

    A gap is a failed probe, or a silence longer than the probe period plus `LATE_S`. Each renewal
    of a node's Lease counts as a response, so a probe is sent only if a period passes without a
    renewal.
    """

    def __init__(self, context: ControllerContext, config: Config) -> None:
        self._client = context.client
        self._clock = context.clock
        self._period_s = min(config.node_monitor_period_s, config.node_monitor_grace_s / 4)
        self._reachable_since = context.clock.now()
        self._responded_monotonic_s = _NEVER
        """The monotonic time of the last response."""
        self._responded_at = self._reachable_since
        """The wall-clock time of the last response."""
        self._probe_due_s = 0.0
        """The event loop's time at which the next probe is due."""
        context.caches.leases.add_handler(self._lease_changed)

    def since(self) -> datetime:
        """Return when the last gap ended; during a gap, the current time."""
        return self._clock.now() if self._is_in_gap() else self._reachable_since

    def _is_in_gap(self) -> bool:
        """Whether the last response is so old that this is a gap.

        A wall clock that was set forward counts too: no node could renew its Lease in the skipped
        time.
        """
        elapsed_s = self._clock.monotonic_s() - self._responded_monotonic_s
        wall_elapsed_s = (self._clock.now() - self._responded_at).total_seconds()
        return max(elapsed_s, wall_elapsed_s) > self._period_s + LATE_S

    async def run(self) -> None:
        """Probe in every period without a renewal, until cancelled."""
        event_loop = asyncio.get_running_loop()
        self._responded_monotonic_s = _NEVER  # a new leader begins with a full grace period
        while True:
            if await self._probe():
                self._record_response()
            else:
                self._responded_monotonic_s = _NEVER
            self._probe_due_s = max(self._probe_due_s, event_loop.time() + self._period_s)
            # Each Lease renewal postpones the probe, so sleep until the time no longer moves.
            slept_until_s = 0.0
            while slept_until_s < self._probe_due_s:
                slept_until_s = self._probe_due_s
                await asyncio.sleep(slept_until_s - event_loop.time())

    def _lease_changed(self, old: Lease | None, new: Lease | None) -> None:
        if old is not None and new is not None:
            self._record_response()
            now_s = asyncio.get_running_loop().time()
            self._probe_due_s = now_s + self._period_s + RENEWAL_WAIT_S

    def _record_response(self) -> None:
        if self._is_in_gap():
            self._reachable_since = self._clock.now()
            log.debug("API server is reachable again: restarting node grace periods")
        self._responded_monotonic_s = self._clock.monotonic_s()
        self._responded_at = self._clock.now()

    async def _probe(self) -> bool:
        """Make a cheap request; return whether the API server handled it."""
        try:
            await self._client.get(Node, "any")  # an arbitrary name: NotFound is a response too
        except errors.NotFound:
            return True
        except errors.ApiError as error:
            log.debug("no response", error=error.message)
            return False
        return True


@dataclass(frozen=True, slots=True)
class ProbingLoop:
    """A controller and the probe that it relies on."""

    loop: Loop
    reachability: Reachability

    async def run(self, workers: int) -> None:
        """Run the probe and the controller until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.reachability.run(), name="reachability")
            tasks.create_task(self.loop.run(workers), name="controller")
