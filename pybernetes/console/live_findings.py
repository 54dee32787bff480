"""Runs the diagnosis of `pybernetes why` continuously for the web console, at a bounded cost.

`Diagnoses` caches the findings for all pages. The rest of this module fetches what no informer
delivers: the reports of the proxy and the controllers, the node faults, the Secrets of Ingresses,
and the logs of failing containers.
"""

import asyncio
import time
from collections.abc import Sequence
from datetime import timedelta
from math import inf
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Pod
from pybernetes.client.kubeconfig import Access
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.rest import Rest
from pybernetes.component.clock import Clock
from pybernetes.diagnosis import evidence
from pybernetes.diagnosis.core import diagnose, ingress_problems
from pybernetes.diagnosis.core.findings import Finding, LogRequest
from pybernetes.diagnosis.core.snapshot import Snapshot
from pybernetes.diagnosis.secrets import read_secrets
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from .changes import Changes

TICK_S: Final = 5.0
"""The shortest interval of periodic refreshes, which notice when a grace period has ended."""
REPORTS_TICK_S: Final = 15.0
"""How often the components' reports are polled; each poll connects to every component."""
FAULTS_TICK_S: Final = 1.0
TICK_MAX_S: Final = 60.0
IDLE_CPU_SHARE: Final = 0.003
"""The maximum share of a core for periodic refreshes; ticks slow down on large clusters."""
BUSY_CPU_SHARE: Final = 0.1
"""The maximum share of a core while objects change; findings are cached to stay within it."""
GRACE_MAX: Final = timedelta(hours=1)
"""The longest grace period of any rule."""
LOG_REFRESH_S: Final = 30.0
"""The refresh interval for a running container's log, and the retry delay after a failed read."""
CACHED_LOGS_MAX: Final = 200

_log = get_logger("console")


def _refresh_interval_s(cpu_s: float) -> float:
    """Return the interval at which to repeat work that took `cpu_s` of CPU time."""
    return min(max(TICK_S, cpu_s / IDLE_CPU_SHARE), TICK_MAX_S)


class Diagnosis(NamedTuple):
    """The findings of a namespace."""

    findings: Sequence[Finding]
    version: int
    """The `Changes.version` that the findings reflect."""
    computed_s: float
    """When the findings were computed, on the monotonic clock."""
    cpu_s: float
    """The CPU time that computing them took."""

    @property
    def expires_s(self) -> float:
        """The time at which the findings may become stale even if no object changes."""
        return self.computed_s + _refresh_interval_s(self.cpu_s)


class Diagnoses:
    """A cache of findings by namespace."""

    def __init__(self, snapshot: Snapshot, changes: Changes, clock: Clock) -> None:
        self._snapshot = snapshot
        self._changes = changes
        self._clock = clock
        self._cached: dict[str, Diagnosis] = {}

    def of(self, namespace: str) -> Diagnosis:
        """Return the findings of one namespace or of all. They may be of an earlier version."""
        now_s = self._clock.monotonic_s()
        version = self._changes.version
        self._cached = {
            key: diagnosis for key, diagnosis in self._cached.items() if now_s < diagnosis.expires_s
        }
        old = self._cached.get(namespace)
        if old is not None:
            is_too_soon = now_s - old.computed_s < old.cpu_s / BUSY_CPU_SHARE
            if old.version == version or is_too_soon:
                return old
        start_s = time.thread_time()
        findings = diagnose.everything(self._snapshot, self._clock.now(), namespace)
        new = Diagnosis(findings, version, computed_s=now_s, cpu_s=time.thread_time() - start_s)
        self._cached[namespace] = new
        return new

    def stays_healthy(self, namespace: str) -> bool:
        """Return whether there would be no findings even after all grace periods have ended."""
        return not diagnose.everything(self._snapshot, self._clock.now() + GRACE_MAX, namespace)


async def follow_reports(
    snapshot: Snapshot, changes: Changes, access: Access, addresses: evidence.Addresses
) -> None:
    """Keep the proxy's listeners and the controllers' errors current, if they are readable."""
    while True:
        reports = Snapshot()
        start_s = time.thread_time()
        await evidence.read_reports(reports, access, addresses)
        if (reports.listeners, reports.sync_errors) != (snapshot.listeners, snapshot.sync_errors):
            snapshot.listeners = reports.listeners
            snapshot.sync_errors = reports.sync_errors
            changes.notify()
        await asyncio.sleep(max(REPORTS_TICK_S, _refresh_interval_s(time.thread_time() - start_s)))


async def follow_faults(snapshot: Snapshot, changes: Changes, directory: Path) -> None:
    """Poll the record of the node faults, which no object shows until a node is NotReady."""
    was_readable = True
    while True:
        before = snapshot.faults
        gaps = evidence.read_faults(snapshot, directory)
        if gaps and was_readable:
            _log.warning("the node faults shown may be outdated", why=gaps[0].reason)
        was_readable = not gaps
        if snapshot.faults != before:
            changes.notify()
        await asyncio.sleep(FAULTS_TICK_S)


async def follow_secrets(snapshot: Snapshot, changes: Changes, client: ObjectsClient) -> None:
    """Poll the Secrets that Ingresses refer to; a watch would need access to all Secrets."""
    while True:
        before = (snapshot.secrets, snapshot.secrets_not_fetched)
        start_s = time.thread_time()
        await read_secrets(client, snapshot, ingress_problems.secrets_used(snapshot))
        if (snapshot.secrets, snapshot.secrets_not_fetched) != before:
            changes.notify()
        await asyncio.sleep(_refresh_interval_s(time.thread_time() - start_s))


class _Run(NamedTuple):
    """Identifies one run of a container."""

    restart_count: int
    has_ended: bool


_LogKey = tuple[str, str]
"""A pod's UID and a container. For a deleted pod: its sealed log and its `namespace/name`."""


class _Tail(NamedTuple):
    run: _Run
    lines: tuple[str, ...]
    expires_s: float


class LogTails:
    """Reads the logs that findings request in the background, once per run of a container."""

    def __init__(
        self, snapshot: Snapshot, changes: Changes, rest: Rest, tasks: asyncio.TaskGroup
    ) -> None:
        self._snapshot = snapshot
        self._changes = changes
        self._rest = rest
        self._tasks = tasks
        self._tails: dict[_LogKey, _Tail] = {}
        """The cached logs, oldest first."""
        self._reading: set[_LogKey] = set()

    def added_to(self, findings: Sequence[Finding]) -> list[Finding]:
        """Return the findings with the cached logs attached, and start reading the missing logs.

        `Changes` is notified whenever such a read ends.
        """
        log_requests = dict.fromkeys(finding.wants_log for finding in findings if finding.wants_log)
        logs = {
            request: self._get_and_refresh(request)
            for request in list(log_requests)[: evidence.LOGS_MAX]
        }
        return [
            evidence.with_log(finding, logs[finding.wants_log])
            if finding.wants_log in logs
            else finding
            for finding in findings
        ]

    def _get_and_refresh(self, request: LogRequest) -> tuple[str, ...]:
        """Return the cached lines of a log, and start reading it if they are missing or old."""
        pod = self._snapshot.get(Pod, request.namespace, request.pod)
        if request.sealed:  # the request carries a deleted pod's log, encrypted
            key = (request.sealed, f"{request.namespace}/{request.pod}")
            run = _Run(restart_count=0, has_ended=True)
        elif pod is None:
            return ()
        else:
            key = (pod.metadata.uid, request.container)
            run = _requested_run(pod, request)
        tail = self._tails.get(key)
        is_due = tail is None or tail.run != run or tail.expires_s <= time.monotonic()
        if is_due and key not in self._reading and len(self._reading) < evidence.LOGS_MAX:
            self._reading.add(key)
            self._tasks.create_task(self._read(key, run, request))
        return tail.lines if tail else ()

    async def _read(self, key: _LogKey, run: _Run, request: LogRequest) -> None:
        try:
            lines = await evidence.log_tail(self._rest, request)
            is_final = run.has_ended
        except ApiError:  # the finding is shown without its log
            lines = ()
            is_final = False
        self._reading.remove(key)
        self._tails.pop(key, None)  # so that the key moves to the end, as the newest
        expires_s = inf if is_final else time.monotonic() + LOG_REFRESH_S
        self._tails[key] = _Tail(run, lines, expires_s)
        if len(self._tails) > CACHED_LOGS_MAX:
            oldest_key = next(iter(self._tails))
            del self._tails[oldest_key]
        self._changes.notify()


def _requested_run(pod: Pod, request: LogRequest) -> _Run:
    for status in pod.status.init_container_statuses + pod.status.container_statuses:
        if status.name == request.container:
            if request.previous:
                return _Run(status.restart_count - 1, has_ended=True)
            return _Run(status.restart_count, has_ended=status.state.running is None)
    return _Run(restart_count=0, has_ended=False)
