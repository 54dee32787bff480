"""The cluster autoscaler's loop: simulate scheduling, then add, drain and remove nodes.

Each step plans a scale-up for the pending pods. A *scan*, the search for unneeded nodes, is part of
a step only when it is due. Nodes belong to node groups, and are named `GROUP-NUMBER`. The plans are
made in `core/autoscaling`; a `Provider` and the `Writer` carry them out.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from typing import Final, Protocol

from pybernetes.api.core_v1 import Node
from pybernetes.component import timers
from pybernetes.component.clock import Clock
from pybernetes.component.rpc.progress import Progress
from pybernetes.contracts.node_groups import NodeGroup
from pybernetes.logs import get_logger
from pybernetes.machinery import well_known

from ..core.autoscaling import scale_down, scale_up
from ..core.autoscaling.drain import drain_taint
from ..core.autoscaling.scale_down import Policy, ScaleDown
from ..core.autoscaling.scale_up import ScaleUp
from ..core.autoscaling.simulation import Simulation, new_node
from ..core.framework import PluginError
from .observed import Observed
from .writer import Writer, write_all

SCAN_S: Final = 10.0
"""The longest time between two searches for unneeded nodes."""
DRAIN_SCAN_S: Final = 0.5
"""The shortest such time, which applies during a drain."""
RETRY_S: Final = 2.0
PAUSE_MIN_S: Final = 0.05
PAUSE_FACTOR: Final = 4
"""The loop rests this many times as long as its simulation took, so that changes are batched."""
START_MAX: Final = timedelta(minutes=2)
"""Pending pods stop counting on a node that is not Ready after this time."""

log = get_logger("autoscaler")


class Provider(Protocol):
    """Creates and removes the nodes of some groups."""

    def groups(self) -> Sequence[NodeGroup]:
        """Return the groups, reflecting every `add` and `remove` that has returned."""

    async def add(self, group: str, number: int) -> None:
        """Begin to start a node. Raises ApiError, OSError."""

    async def remove(self, group: str, number: int) -> None:
        """Begin to remove a drained node. Raises ApiError, OSError."""

    async def run(self) -> None:
        """Do the background work until cancelled."""


class Autoscaler:
    """Adds nodes for pending pods, and removes unneeded ones.

    It keeps only timers in memory, so a restart delays a scale-down and loses nothing else.
    """

    name = "autoscaler"

    def __init__(
        self,
        observed: Observed,
        providers: Sequence[Provider],
        writer: Writer,
        policy: Policy,
        clock: Clock,
        progress: Progress,
    ) -> None:
        self._observed = observed
        self._providers = providers
        self._writer = writer
        self._policy = policy
        self._clock = clock
        self._progress = progress
        self._unneeded_since: dict[str, datetime] = {}
        """By node: when it became unneeded, or when its drain last made progress."""
        self._starting_since: dict[str, datetime] = {}
        """By node: since when it has been expected to become Ready."""
        self._scan_due_s = 0.0
        self._is_busy = True
        progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the pending work, for progress reports. Waiting for a scale-down is not work."""
        if self._is_busy or self._observed.changed.is_set():
            yield "pending pods"
        now = self._clock.now()
        yield from (name for name, since in self._starting_since.items() if now < since + START_MAX)

    async def run(self) -> None:
        """Scale until cancelled."""
        changed = self._observed.changed
        while True:
            changed.clear()
            self._is_busy = True
            pause_s = await self._step()
            self._is_busy = False
            self._progress.moved()
            await timers.sleep(min(SCAN_S, pause_s))
            # Wait for a change or the next scan. While nodes are starting, look again sooner.
            until_scan_s = self._scan_due_s - timers.source().time()
            wait_s = DRAIN_SCAN_S if self._starting_since else until_scan_s
            with suppress(TimeoutError):
                async with timers.timeout(wait_s):
                    await changed.wait()

    async def _step(self) -> float:
        """Decide and act once; return how long to rest."""
        provider_by_group = {
            group.name: provider for provider in self._providers for group in provider.groups()
        }
        groups = [group for provider in self._providers for group in provider.groups()]
        now = self._clock.now()
        started_s = self._clock.monotonic_s()
        try:
            up, down = self._decide(groups, now)
        except PluginError as error:
            log.error("cannot simulate scheduling", why=str(error))
            return SCAN_S
        spent_s = self._clock.monotonic_s() - started_s
        if up.added:
            self._observed.changed.set()  # to follow the new nodes, or to retry
        all_adds_succeeded = await write_all(
            partial(provider_by_group[group].add, group, number)
            for group, numbers in up.added.items()
            for number in sorted(numbers)
        )
        self._writer.report(up, groups, now)
        if down is not None:
            evicted = await self._writer.drain(down, self._observed.nodes, now)
            self._unneeded_since |= {pod.spec.node_name: now for pod in evicted}
            await write_all(partial(self._remove, provider_by_group, node) for node in down.remove)
        retry_s = 0 if all_adds_succeeded else RETRY_S
        return max(PAUSE_MIN_S, spent_s * PAUSE_FACTOR, retry_s)

    def _decide(
        self, groups: Sequence[NodeGroup], now: datetime
    ) -> tuple[ScaleUp, ScaleDown | None]:
        """Plan the scale-up and, if a scan is due, the scale-down. Raises PluginError."""
        observed = self._observed
        now_s = timers.source().time()
        simulation = Simulation(observed.cluster, observed.profiles)
        try:
            starting = self._simulate_starting_nodes(simulation, groups, now)
            up = scale_up.plan(
                simulation,
                observed.pending.values(),
                groups,
                observed.daemon_pods,
                terminating=observed.terminating,
                now=now,
            )
            if now_s < self._scan_due_s:
                return up, None
            up.awaited |= starting  # starting nodes count as needed, so they are not removed
            down = scale_down.plan(
                simulation,
                up,
                groups,
                observed.daemon_pods,
                observed.pdbs,
                self._policy,
                since=self._unneeded_since,
                now=now,
            )
        finally:
            simulation.undo()  # the simulation has changed `observed.cluster` in place
        self._unneeded_since = down.since
        is_draining = scale_down.DRAINING in down.statuses.values()
        # Scan at least four times within `delay_s`, the time for which a node must be unneeded.
        interval_s = 0 if is_draining else min(SCAN_S, self._policy.delay_s / 4)
        self._scan_due_s = now_s + max(DRAIN_SCAN_S, interval_s)
        return up, down

    def _simulate_starting_nodes(
        self, simulation: Simulation, groups: Sequence[NodeGroup], now: datetime
    ) -> set[str]:
        """Simulate the starting nodes as Ready, and return their names.

        Otherwise the pods that wait for them would get further nodes. A member of a group is
        starting while its Node is missing or not Ready, for at most START_MAX. This also rebuilds
        `_starting_since`.
        """
        previous_starting_since = self._starting_since
        self._starting_since = {}
        starting = set()
        for group in groups:
            for number in group.members:
                name = group.node_name(number)
                node = self._observed.nodes.get("", name)
                known_since = (
                    node.metadata.creation_timestamp if node else previous_starting_since.get(name)
                )
                since = known_since or now
                is_starting = node is None or any(
                    taint.key == well_known.NOT_READY for taint in node.spec.taints
                )
                if now >= since + START_MAX:
                    if node is None:  # keep the time, or the next step would start it anew
                        self._starting_since[name] = since
                elif is_starting:
                    self._starting_since[name] = since
                    simulation.set_node_with_daemons(
                        new_node(group, number), self._observed.daemon_pods
                    )
                    starting.add(name)
                elif node is not None and not drain_taint(node):
                    # The node has only just become Ready, and may still lack its DaemonSet pods.
                    simulation.set_node_with_daemons(node, self._observed.daemon_pods)
        return starting

    async def _remove(self, provider_by_group: dict[str, Provider], node: Node) -> None:
        group, _, number = node.metadata.name.rpartition("-")
        await provider_by_group[group].remove(group, int(number))
        log.info("removing node", node=node.metadata.name)
