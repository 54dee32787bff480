"""Keeps the web console's model of the cluster current, for its health, map and relations views.

All pages share one `Watcher`, which has a feed for each kind, and caches the findings. `Live`
starts it for the first view, and stops it a minute after the last. Changes of RBAC and of the
served kinds are not watched; a periodic recheck finds them.
"""

import asyncio
import gc
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from pybernetes.client.connection import Connection
from pybernetes.component.clock import Clock
from pybernetes.diagnosis.core import gateway_objects
from pybernetes.diagnosis.core.findings import Finding
from pybernetes.diagnosis.core.snapshot import KINDS
from pybernetes.diagnosis.evidence import Addresses
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Resource
from pybernetes.primitives.dataclass import dataclass

from .changes import Changes
from .connection import ConnectionState
from .core.kinds import Kind
from .core.model import Model
from .feeds import Feed
from .live_findings import Diagnoses, LogTails, follow_faults, follow_reports, follow_secrets

LINGER_S: Final = 60.0
RECHECK_S: Final = 65.0
"""How often RBAC and the CRDs are checked again. A watch gets a bookmark within this time."""
RECHECK_MIN_S: Final = 3.0
"""The least time between rechecks. A new view or a recovered API server triggers one too."""
GC_THRESHOLDS: Final = (50_000, 20, 100)
"""GC thresholds, as in the services: the model has many objects but little cyclic garbage."""


@dataclass(frozen=True, slots=True)
class Sources:
    """The data sources of the live views."""

    clients: Connection
    """The API clients. Their `access` has the kubeconfig's credentials and default namespace."""
    components: Addresses
    """The `host:port` of the scheduler, the controller and the proxy; empty if unknown."""
    connection: ConnectionState
    """Tells whether the API server is reachable."""
    discover: Callable[[], Awaitable[Mapping[str, Kind]]]
    """Returns the kinds that the API server serves."""
    clock: Clock
    faults: Path | None = None
    """The directory of the node faults, if the cluster runs on this machine."""


class Watcher:
    """One model, and the feeds that keep it current."""

    def __init__(self, sources: Sources, tasks: asyncio.TaskGroup) -> None:
        self.model = Model()
        self.changes = Changes()
        self.logs = LogTails(self.model.snapshot, self.changes, sources.clients.rest, tasks)
        self.users: Counter[str] = Counter()
        """How many views use or have just used each namespace."""
        self.failure: Exception | None = None
        self._sources = sources
        self._diagnoses = Diagnoses(self.model.snapshot, self.changes, sources.clock)
        self._feeds: dict[Resource, Feed] = {}
        self._has_run_discovery = False
        self._recheck_wanted = Changes()

    async def run(self) -> None:
        """Run until cancelled. A failure ends the views instead of the console."""
        access = self._sources.clients.access
        components = self._sources.components
        try:
            async with asyncio.TaskGroup() as tasks:
                for kind in KINDS:
                    self._add_feed(kind, tasks)
                tasks.create_task(self._recheck_after_outages(self._sources.connection))
                tasks.create_task(self._follow_secrets_once_settled())
                snapshot = self.model.snapshot
                if faults := self._sources.faults:
                    tasks.create_task(follow_faults(snapshot, self.changes, faults))
                if components:
                    # Poll the proxy's listeners and the controllers' errors into the model.
                    tasks.create_task(follow_reports(snapshot, self.changes, access, components))
                while True:
                    version = self._recheck_wanted.version
                    await self._sync_gateway_feeds(tasks)
                    await asyncio.sleep(RECHECK_MIN_S)
                    await self._recheck_wanted.after(version, RECHECK_S - RECHECK_MIN_S)
                    for feed in self._feeds.values():
                        feed.recheck()
        except Exception as error:
            self.failure = error
            self.changes.notify()

    async def settled(self) -> None:
        """Wait until every list request has completed or been denied."""
        while self.failure is None:
            if self._has_run_discovery and all(feed.is_settled for feed in self._feeds.values()):
                return
            await self.changes.after(self.changes.version)
        raise self.failure

    async def updates(
        self, selected: str, has_own_findings: Callable[[], object] = lambda: False
    ) -> AsyncIterator[tuple[str, Sequence[Finding]]]:
        """Yield the namespace to show and its findings, now and after changes.

        `selected` is the namespace that the user chose, or "" for all. In place of all, a user who
        may not list all pods gets the kubeconfig's namespace.

        Findings also depend on the time. So this also yields every few seconds while there are
        findings, or a problem is still too recent to be reported. `has_own_findings` returns true
        if the caller shows findings of its own, which need these periodic updates too.
        """
        while True:
            await self.settled()
            namespace = self.model.scope(selected, self._sources.clients.access.namespace)
            diagnosis = self._diagnoses.of(namespace)
            yield namespace, diagnosis.findings
            expires_in_s = diagnosis.expires_s - self._sources.clock.monotonic_s()
            await self.changes.after(diagnosis.version, expires_in_s)
            is_unchanged_and_healthy = (
                self.changes.version == diagnosis.version and not diagnosis.findings
            )
            if (
                is_unchanged_and_healthy
                and not has_own_findings()
                and self._diagnoses.stays_healthy(namespace)
            ):
                # Time alone cannot cause a finding, so wait for a change without a timeout.
                await self.changes.after(diagnosis.version)

    def use(self, namespace: str) -> None:
        """Increment the count of views that use a namespace."""
        self.users[namespace] += 1
        self._recheck_wanted.notify()
        self._update_feed_namespaces()

    def release(self, namespace: str) -> None:
        """Undo `use`."""
        self.users -= Counter([namespace])  # this also removes a count that reaches zero
        self._update_feed_namespaces()

    def _update_feed_namespaces(self) -> None:
        """Tell each feed which namespaces to read if it may not read the whole cluster."""
        for feed in self._feeds.values():
            feed.want(set(self.users))

    def _add_feed(self, kind: type[Any], tasks: asyncio.TaskGroup) -> None:
        feed = Feed(self._sources.clients.client, kind, self.model, tasks, self.changes.notify)
        feed.want(set(self.users))
        self._feeds[kind.resource] = feed

    async def _follow_secrets_once_settled(self) -> None:
        """Poll the Secrets that Ingresses refer to, once the model is filled."""
        await self.settled()
        await follow_secrets(self.model.snapshot, self.changes, self._sources.clients.client)

    async def _recheck_after_outages(self, connection: ConnectionState) -> None:
        """Ask for a recheck whenever the API server recovers from an outage."""
        was_connected = True
        async with aclosing(connection.states()) as states:
            async for is_connected, _ in states:
                if is_connected and not was_connected:
                    self._recheck_wanted.notify()
                was_connected = is_connected

    async def _sync_gateway_feeds(self, tasks: asyncio.TaskGroup) -> None:
        """Start and stop the feeds of the Gateway API, whose CRDs can be installed or removed."""
        try:
            kinds = await self._sources.discover()
            served_resources = {kind.resource for kind in kinds.values()}
        except ApiError:
            served_resources = set(self._feeds)  # until the next recheck
        has_new_resources = self.model.add_resources(served_resources)
        has_changed = has_new_resources or not self._has_run_discovery
        served_gateway_resources = set(filter(gateway_objects.is_examined, served_resources))
        watched_gateway_resources = set(filter(gateway_objects.is_examined, self._feeds))
        for resource in watched_gateway_resources - served_gateway_resources:
            self._feeds.pop(resource).close()
        for resource in served_gateway_resources - watched_gateway_resources:
            self._add_feed(gateway_objects.kind_of(resource), tasks)
        self._has_run_discovery = True
        if has_changed:
            self.changes.notify()


class _Running(NamedTuple):
    watcher: Watcher
    task: asyncio.Task[None]


class Live:
    """Starts a Watcher for the first view, and stops it some time after the last."""

    def __init__(
        self, sources: Sources, tasks: asyncio.TaskGroup, linger_s: float = LINGER_S
    ) -> None:
        self._sources = sources
        self._tasks = tasks
        self._linger_s = linger_s
        self._running: _Running | None = None

    @asynccontextmanager
    async def watch(self, selected: str) -> AsyncIterator[Watcher]:
        """Yield the Watcher for a view of one namespace, or of all.

        Kinds that are not readable cluster-wide are read in that namespace, or else in the
        kubeconfig's.
        """
        namespace = selected or self._sources.clients.access.namespace
        if self._running is None or self._running.watcher.failure is not None:
            new_watcher = Watcher(self._sources, self._tasks)
            self._running = _Running(new_watcher, self._tasks.create_task(new_watcher.run()))
        watcher, task = self._running
        watcher.use(namespace)
        try:
            yield watcher
        finally:
            loop = asyncio.get_running_loop()
            loop.call_later(self._linger_s, self._release, watcher, task, namespace)

    def _release(self, watcher: Watcher, task: asyncio.Task[None], namespace: str) -> None:
        if task.done():
            return
        watcher.release(namespace)
        if not watcher.users:
            task.cancel()
            self._running = None
            # The model is held by reference cycles, which an idle process would never collect.
            task.add_done_callback(lambda _: asyncio.get_running_loop().call_soon(gc.collect))


def prepare() -> None:
    """Prepare the process, so that the first view is quick and a large list pauses it less."""
    for kind in KINDS:
        msgspec.json.Decoder(kind)  # msgspec caches its type information
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
