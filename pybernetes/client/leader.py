"""Leader election with a coordination/v1 Lease: only one of several replicas is active.

The leader renews its Lease every `retry_s`. It stops acting when it could not renew for `renew_s`,
counted from the start of the last successful renewal. Other candidates take the Lease when they
have not seen it change for `lease_s`, by their own clock. The difference, `lease_s - renew_s`, is
the allowance for clock drift and for stopping. So at most one replica acts at any instant, without
synchronised clocks.

An identity that outlives the process (such as host and port) lets a restarted leader continue at
once. Source: client-go tools/leaderelection.
"""

import asyncio
import math
import random
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from enum import Enum
from typing import TYPE_CHECKING

from pybernetes.api.coordination_v1 import Lease
from pybernetes.component.clock import Clock
from pybernetes.component.metrics import labelled
from pybernetes.logs import get_logger
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.tasks import until_tick_s

from .objects import ObjectsClient

if TYPE_CHECKING:
    from prometheus_client.core import Metric

LEASE_S = 15.0
RENEW_S = 10.0
RETRY_S = 2.0
"""The defaults of `lease_s`, `renew_s` and `retry_s`, from LeaderElectionConfiguration."""

RELEASE_S = 1.0
"""How long a stopping leader tries to release the Lease."""

JITTER = 0.2
"""Candidates wait up to this fraction longer, so that they do not retry in step."""

Lead = Callable[[asyncio.TaskGroup], Awaitable[None]]
"""The leader's work. It may start tasks in the group, which end when the Lease is lost."""

log = get_logger("leader")


@dataclass(frozen=True, slots=True)
class _Observation:
    """The Lease's last observed resourceVersion, and the local time of that observation."""

    version: str
    at_s: float


class _Outcome(Enum):
    HELD_BY_US = "we hold the lease"
    HELD_BY_OTHER = "another holds it"
    UNKNOWN = "no answer, or a lost race"


class Elected:
    """Runs a coroutine only while this replica holds the Lease."""

    def __init__(
        self,
        client: ObjectsClient,
        *,
        lease: str,
        identity: str,
        clock: Clock,
        namespace: str = "kube-system",
        lease_s: float = LEASE_S,
        renew_s: float = RENEW_S,
        retry_s: float = RETRY_S,
        rng: random.Random | None = None,
    ) -> None:
        if not retry_s < renew_s < lease_s:
            raise ValueError("expected retry_s < renew_s < lease_s")
        self.is_leader = False
        self._client = client
        self._lease_name = lease
        self._namespace = namespace
        self._identity = identity
        self._clock = clock
        self._lease_s = lease_s
        self._renew_s = renew_s
        self._retry_s = retry_s
        self._rng = rng or random.Random()
        self._observed: _Observation | None = None
        self._last_written: Lease | None = None
        """The Lease as this replica last wrote it; None if that write failed."""

    def metrics(self) -> "Iterator[Metric]":
        """Yield the leader election metric: whether this replica is the leader."""
        name = "leader_election_master_status"
        help = "1 if this replica is the leader, 0 if it is on standby."
        yield labelled(name, help, ("name",), [((self._lease_name,), float(self.is_leader))])

    async def run(self, lead: Lead) -> None:
        """Campaign until cancelled; while leading, run `lead` and the tasks it starts.

        When the Lease is lost, all of them are cancelled, and `lead` is called again once it is
        regained. An exception in one of them ends `run`.
        """
        while True:
            deadline_s = await self._wait_until_acquired()
            log.info("leading", lease=self._lease_name, identity=self._identity)
            try:
                await self._lead_one_term(lead, deadline_s)
            finally:
                self.is_leader = False
                self._allow_writes_until(-math.inf)  # a deadline in the past forbids all writes
                await self._release()
            log.warning("lease lost", lease=self._lease_name, identity=self._identity)

    async def _wait_until_acquired(self) -> float:
        """Wait until the Lease is acquired; return the deadline for its first renewal."""
        while True:
            started_s = _loop_time_s()
            outcome = await self._try_acquire_or_renew()
            if outcome is not _Outcome.UNKNOWN:
                self._client.progress.stand_by(stands_by=outcome is _Outcome.HELD_BY_OTHER)
            if outcome is _Outcome.HELD_BY_US:
                return started_s + self._renew_s
            await asyncio.sleep(self._retry_s * (1 + JITTER * self._rng.random()))

    async def _lead_one_term(self, lead: Lead, deadline_s: float) -> None:
        """Run `lead` for one term: a timeout that each successful renewal extends."""
        self.is_leader = True
        self._allow_writes_until(deadline_s)
        term = asyncio.timeout_at(deadline_s)
        try:
            async with term, asyncio.TaskGroup() as tasks:
                tasks.create_task(self._keep_renewing(term), name=f"renew-{self._lease_name}")
                await lead(tasks)
        except TimeoutError:
            if not term.expired():
                raise

    async def _keep_renewing(self, term: asyncio.Timeout) -> None:
        """Renew the Lease at each multiple of `retry_s`; every success extends the term."""
        started_s = _loop_time_s()
        while True:
            await asyncio.sleep(until_tick_s(self._retry_s, after_s=started_s))
            started_s = _loop_time_s()
            outcome = await self._try_acquire_or_renew()
            if term.expired():
                return
            if outcome is _Outcome.HELD_BY_US:
                term.reschedule(started_s + self._renew_s)
                self._allow_writes_until(started_s + self._renew_s)
            elif outcome is _Outcome.HELD_BY_OTHER:
                term.reschedule(_loop_time_s())  # end the term at once

    def _allow_writes_until(self, deadline_s: float) -> None:
        """Let the client write only until a deadline, which is in the event loop's time.

        After `fence.until_s`, the client refuses to send writes. This is needed because a process
        that was frozen runs briefly before it notices that it has lost the Lease.
        """
        self._client.fence.until_s = time.monotonic() + deadline_s - _loop_time_s()

    async def _try_acquire_or_renew(self) -> _Outcome:
        """Try once to acquire or renew the Lease. Kubernetes: `tryAcquireOrRenew`."""
        try:
            return await self._acquire_or_renew()
        except errors.Conflict, errors.AlreadyExists:
            return _Outcome.UNKNOWN  # lost a race with another candidate
        except errors.ApiError as error:
            log.warning("cannot update the lease", lease=self._lease_name, message=error.message)
            return _Outcome.UNKNOWN

    async def _acquire_or_renew(self) -> _Outcome:
        written = self._last_written
        self._last_written = None
        if self.is_leader and written is not None:
            # Renewing without a read takes one request, not two, which helps a busy API server.
            with suppress(errors.Conflict, errors.NotFound):
                self._last_written = await self._patch_spec(written, self._spec_as_holder(written))
                return _Outcome.HELD_BY_US
        try:
            lease = await self._client.get(Lease, self._lease_name, self._namespace)
        except errors.NotFound:
            metadata = {"name": self._lease_name, "namespace": self._namespace}
            tree = {"metadata": metadata, "spec": self._spec_as_holder(None)}
            await self._client.create(Lease, tree, self._namespace)
            return _Outcome.HELD_BY_US
        now_s = _loop_time_s()
        first_seen_s = self._record_observation(lease, now_s)
        duration_s = float(lease.spec.lease_duration_seconds or self._lease_s)
        holder = lease.spec.holder_identity
        if holder and holder != self._identity and now_s < first_seen_s + duration_s:
            return _Outcome.HELD_BY_OTHER
        self._last_written = await self._patch_spec(lease, self._spec_as_holder(lease))
        return _Outcome.HELD_BY_US

    def _record_observation(self, lease: Lease, now_s: float) -> float:
        """Remember when this version of the Lease was first seen, and return that time."""
        version = lease.metadata.resource_version
        if self._observed is None or self._observed.version != version:
            self._observed = _Observation(version, now_s)
        return self._observed.at_s

    def _spec_as_holder(self, current: Lease | None) -> Json:
        """Return the Lease spec that names this replica as the holder."""
        now = timestamps.format_micro(self._clock.now())
        spec: Json = {
            "holderIdentity": self._identity,
            "leaseDurationSeconds": math.ceil(self._lease_s),
            "renewTime": now,
        }
        if current is None or current.spec.holder_identity != self._identity:
            transitions = 0
            if current is not None:
                transitions = (current.spec.lease_transitions or 0) + 1
            spec |= {"acquireTime": now, "leaseTransitions": transitions}
        return spec

    async def _patch_spec(self, lease: Lease, spec: Json) -> Lease:
        precondition = {"resourceVersion": lease.metadata.resource_version}
        patch: Json = {"metadata": precondition, "spec": spec}
        return await self._client.patch(Lease, self._lease_name, patch, self._namespace)

    async def _release(self) -> None:
        """Release the Lease if this replica still holds it, so that another can lead at once."""
        with suppress(errors.ApiError, TimeoutError):
            async with asyncio.timeout(RELEASE_S):
                lease = await self._client.get(Lease, self._lease_name, self._namespace)
                if lease.spec.holder_identity == self._identity:
                    await self._patch_spec(lease, {"holderIdentity": "", "leaseDurationSeconds": 1})


def _loop_time_s() -> float:
    return asyncio.get_running_loop().time()
