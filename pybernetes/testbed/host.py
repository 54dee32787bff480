"""Runs in-process clusters for the pytest plugin and the explorer, and reuses them.

Starting a cluster costs far more than rewinding one (see `rewinding`). So `Host` keeps one released
cluster as a spare, for the next caller that wants the same initial state.
"""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import field, replace
from datetime import timedelta
from functools import partial
from itertools import count
from pathlib import Path

from pybernetes.client.settle import NotSettledError
from pybernetes.cluster import in_process
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.clock import use_cluster_clock
from pybernetes.component.timers import MovableClock
from pybernetes.engine.host.container_files import remove
from pybernetes.machinery.errors import ApiError
from pybernetes.primitives.dataclass import dataclass

from . import snapshot
from .clusters import cause_of
from .rewinding import Rewinder
from .settling import components_of
from .snapshot import Snapshot

Origin = Snapshot | ClusterSpec
"""What a cluster starts from: a snapshot, or the settings of an empty cluster."""


@dataclass(slots=True, eq=False)
class Running:
    """A running cluster."""

    origin: Origin
    spec: ClusterSpec
    clock: MovableClock
    life: asyncio.Task[None]
    """Completes when the cluster has stopped, with a ClusterError if it has crashed."""
    stopping: asyncio.Event
    connections: AsyncExitStack = field(default_factory=AsyncExitStack)
    rewinder: Rewinder | None = None
    """Set by `prepare`; None if the cluster cannot be rewound."""

    async def prepare(self) -> None:
        """Wait until the cluster has settled, and remember its state for `rewind` if possible.

        Rewinding restores only the store. Real containers and the autoscaler have state outside it.
        """
        components = await components_of(self.spec, self.connections)
        try:
            await components.settle(ignore_blocked=True)  # do not wait for pods that cannot start
        except (NotSettledError, ApiError) as error:
            raise ClusterError(f"a new cluster is not ready: {cause_of(error)}") from None
        if self.spec.runtime == "fake" and not self.spec.has_autoscaler:
            self.rewinder = await Rewinder.of(self.spec, components, self.connections)

    @property
    def may_rewind(self) -> bool:
        """Whether `rewind` can succeed. It cannot if a test has moved the cluster's clock."""
        is_clock_unmoved = self.clock.offset == _clock_offset(self.origin)
        return self.rewinder is not None and is_clock_unmoved and not self.life.done()

    async def rewind(self) -> bool:
        """Undo all changes since `prepare`, and return whether that succeeded."""
        return self.rewinder is not None and self.may_rewind and await self.rewinder.rewind()

    async def stop(self) -> None:
        """Stop the cluster and remove its files, except the logs. Raises ClusterError."""
        await self.connections.aclose()
        self.stopping.set()
        await self.life
        await asyncio.to_thread(_remove_data, self.spec)


class Host:
    """The clusters in one directory. Call `close` after releasing all of them."""

    def __init__(self, directory: Path, fake_node_flags: tuple[str, ...] = ()) -> None:
        self._directory = directory
        self._fake_flags = fake_node_flags
        self._numbers = count(1)
        self._spare: Running | None = None

    async def start(self, origin: Origin) -> Running:
        """Return a new cluster once it is ready. Raises ClusterError."""
        keys = self._directory / "keys"  # a cache of keys and certificates that clusters share
        if isinstance(origin, Snapshot):
            template = origin.spec
            restore = partial(snapshot.restore, origin)
            keys = snapshot.key_cache(origin, keys)
        else:
            template = origin
            restore = None
        template = replace(template, data_dir=self._directory / f"in-process-{next(self._numbers)}")
        node_flags = self._fake_flags if template.runtime == "fake" else ()
        loop = asyncio.get_running_loop()
        ready: asyncio.Future[ClusterSpec] = loop.create_future()
        clock = MovableClock(_clock_offset(origin))
        stopping = asyncio.Event()

        async def run_cluster() -> None:
            use_cluster_clock(clock)
            async with in_process.running(template, keys, restore, node_flags) as spec:
                ready.set_result(spec)
                await stopping.wait()

        life = loop.create_task(run_cluster())
        await asyncio.wait((ready, life), return_when=asyncio.FIRST_COMPLETED)
        if not ready.done():
            await life  # raises the error that kept the cluster from starting
        return Running(origin, ready.result(), clock, life, stopping)

    async def acquire(self, origin: Origin) -> Running:
        """Return a settled cluster in the state of `origin`, new or rewound.

        Raises ClusterError.
        """
        spare = self._spare
        self._spare = None
        if spare is not None:
            # Stop the spare unless it is reused: `pop_all` cancels the callback.
            async with AsyncExitStack() as unless_rewound:
                unless_rewound.push_async_callback(spare.stop)
                if spare.origin == origin and await spare.rewind():
                    unless_rewound.pop_all()
                    return spare
        running = await self.start(origin)
        async with AsyncExitStack() as on_failure:
            on_failure.push_async_callback(running.stop)
            await running.prepare()
            on_failure.pop_all()
        return running

    async def release(self, running: Running) -> None:
        """Stop a cluster, or keep it for the next `acquire`. Raises ClusterError if it crashed."""
        if running.may_rewind and self._spare is None:
            self._spare = running
        else:
            await running.stop()

    async def close(self) -> None:
        """Stop the cluster that was kept. Raises ClusterError if it has crashed."""
        spare = self._spare
        self._spare = None
        if spare is not None:
            await spare.stop()


def _clock_offset(origin: Origin) -> timedelta:
    return origin.clock_offset if isinstance(origin, Snapshot) else timedelta()


def _remove_data(spec: ClusterSpec) -> None:
    for path in spec.data_dir.iterdir():
        if path != spec.logs:
            remove(path)
