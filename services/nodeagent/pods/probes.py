"""The probes of one pod: a task for each probe of each running container.

The pod worker calls `PodProbes.follow` in each sync.

A kubelet does not probe when `initialDelaySeconds` have passed. It starts a ticker for each probe
just before the pod's first container, keeps it across restarts, and skips the ticks that come too
early. So with a delay of 3 s and a period of 30 s, the first probe comes after 30 s.

`Prober.first_probe_max_s` can limit that wait, for readiness and startup probes. They then get an
*early attempt*, which counts only if it succeeds, so no container is killed sooner for it.
"""

import asyncio
import math
from collections.abc import Callable
from dataclasses import field
from datetime import datetime
from functools import partial

from pybernetes.api.core_v1 import Container, Pod, Probe
from pybernetes.client.events import EventRecorder
from pybernetes.component import timers
from pybernetes.primitives.dataclass import dataclass

from ..core.pods.observed import ContainerRun, Observed
from ..core.pods.probes import RELIST_S, Health, Kind, Verdict, health, initial_verdict, probes_of
from .prober import Prober, probe_loop
from .ticker import ROUNDING_S, Ticker

DEFAULT_PERIOD_S = 10


@dataclass(slots=True)
class _ProbeState:
    """The probe state of one run."""

    run_id: str
    started_s: float
    """When the run started, as a time of `timers.source()`."""
    verdicts: dict[Kind, Verdict]
    tickers: dict[Kind, Ticker] = field(default_factory=dict)
    tasks: list[asyncio.Task[None]] = field(default_factory=list)
    """The probes' tasks. Each task's name starts with its kind of probe, such as `Readiness`."""

    def verdict_of(self, kind: Kind) -> Verdict:
        """Return a probe's latest verdict, or its initial one if it has not run yet."""
        return self.verdicts.get(kind, initial_verdict(kind))

    def cancel_all_but_readiness(self) -> None:
        """Cancel the liveness and startup probes of a terminating container."""
        for task in self.tasks:
            if not task.get_name().startswith(Kind.READINESS.value):
                task.cancel()


class PodProbes:
    """Manages the probes of one pod.

    The owner must assign `tasks`, the group in which the probes run, before it calls `follow`.
    """

    tasks: asyncio.TaskGroup

    def __init__(
        self, prober: Prober, recorder: EventRecorder, on_change: Callable[[], None]
    ) -> None:
        self._prober = prober
        self._recorder = recorder
        self._on_change = on_change
        self._states: dict[str, _ProbeState] = {}
        self._first_started_at: datetime | None = None
        """When the pod's first container started, which is the origin of the ticks."""

    def follow(
        self, pod: Pod, observed: Observed, now: datetime, *, is_ending: bool = False
    ) -> dict[str, Health]:
        """Start and stop probes to match the running containers; return their health.

        `is_ending` means that the node is terminating the pod.

        Kubernetes: the probe manager's `AddPod`, `StopLivenessAndStartup` and `UpdatePodStatus`.
        """
        if self._first_started_at is None:
            starts = (run.started_at for runs in observed.runs.values() for run in runs)
            self._first_started_at = min(starts, default=None)
        running = {run.name: run for run in observed.running()}
        for name in [name for name in self._states if name not in running]:
            self._stop_probes(name)
        by_container: dict[str, Health] = {}
        for container in (*pod.spec.init_containers, *pod.spec.containers):
            run = running.get(container.name)
            if run is None:
                continue
            state = self._states.get(container.name)
            if state is None or state.run_id != run.id:
                self._stop_probes(container.name)
                state = self._start_probes(pod, observed, container, run, now)
            if is_ending or pod.metadata.deletion_timestamp is not None:
                state.cancel_all_but_readiness()
            probed = health(container, state.verdicts)
            self._trigger_readiness_probe(state, probed)
            by_container[container.name] = probed
        return by_container

    def _trigger_readiness_probe(self, state: _ProbeState, probed: Health) -> None:
        """Ask for an extra readiness probe, as a kubelet does in each sync of an unready pod."""
        ticker = state.tickers.get(Kind.READINESS)
        if ticker is None:
            return
        if probed.ready:
            ticker.cancel_trigger()
        elif probed.started:
            ticker.trigger(container_start_s=state.started_s)

    def stop(self) -> None:
        """Cancel all probes."""
        for name in list(self._states):
            self._stop_probes(name)

    def _stop_probes(self, name: str) -> None:
        state = self._states.pop(name, None)
        if state is not None:
            for task in state.tasks:
                task.cancel()

    def _start_probes(
        self, pod: Pod, observed: Observed, container: Container, run: ContainerRun, now: datetime
    ) -> _ProbeState:
        restored = _restored_verdicts(pod, container, run.id)
        age_s = max(0.0, (now - run.started_at).total_seconds())
        started_s = timers.source().time() - age_s
        state = _ProbeState(run.id, started_s, restored | self._prober.known_verdicts(container))
        self._states[container.name] = state
        if pod.metadata.deletion_timestamp is not None:
            return state  # as in the kubelet, a terminating pod is not probed

        def on_result(kind: Kind, verdict: Verdict, output: str | None) -> None:
            has_flipped = verdict.passing != state.verdict_of(kind).passing
            state.verdicts[kind] = verdict
            probe = probes_of(container)[kind]
            if output is not None:  # only a failed probe has output
                self._warn(pod, container, "Unhealthy", f"{kind.value} probe failed: {output}")
            if has_flipped or (kind is Kind.STARTUP and verdict.has_failed(probe)):
                self._on_change()

        ip = observed.sandbox.ip if observed.sandbox else ""
        for kind, probe in probes_of(container).items():
            state.tickers[kind] = self._kubelet_ticker(probe, run, started_s)
        _hold_back_liveness(state.tickers)
        for kind in probes_of(container):
            work = self._run_probe(state, pod, container, kind, ip, on_result)
            state.tasks.append(self.tasks.create_task(work, name=f"{kind.value}-{container.name}"))
        return state

    def _kubelet_ticker(self, probe: Probe, run: ContainerRun, started_s: float) -> Ticker:
        """Return a ticker that goes on with the ticks of the pod's earlier runs."""
        head_start_s = (run.started_at - (self._first_started_at or run.started_at)).total_seconds()
        # A kubelet probes no container before a relist has shown it. A tick that comes just as the
        # delay ends counts: the kubelet rounds the start down to a second, so it often does there.
        return Ticker(
            origin_s=started_s - head_start_s,
            period_s=probe.period_seconds or DEFAULT_PERIOD_S,
            not_before_s=started_s + max(probe.initial_delay_seconds, RELIST_S),
        )

    def _warn(self, pod: Pod, container: Container, reason: str, text: str) -> None:
        list_name = "initContainers" if container in pod.spec.init_containers else "containers"
        path = f"spec.{list_name}{{{container.name}}}"
        self._recorder.event(pod, "Warning", reason, text, field_path=path)

    async def _run_probe(
        self,
        state: _ProbeState,
        pod: Pod,
        container: Container,
        kind: Kind,
        ip: str,
        on_result: Callable[[Kind, Verdict, str | None], None],
    ) -> None:
        """Run one probe's loop; liveness and readiness wait for the startup probe."""
        probe = probes_of(container)[kind]
        if kind is not Kind.STARTUP and container.startup_probe is not None:
            startup_tasks = (task for task in state.tasks if task.get_name().startswith("Startup"))
            startup_task = next(startup_tasks, None)
            has_started = state.verdict_of(Kind.STARTUP).passing
            if startup_task is not None and not has_started:
                await asyncio.wait([startup_task])
        verdict = state.verdict_of(kind)
        if kind is Kind.STARTUP and verdict.passing:
            return
        ticker = state.tickers[kind]
        ticker.skip_ticks_before(timers.source().time())
        delay_end_s = state.started_s + probe.initial_delay_seconds
        early_attempt_s = delay_end_s + self._prober.first_probe_max_s
        await probe_loop(
            self._prober,
            pod,
            container,
            kind=kind,
            probe=probe,
            ticker=ticker,
            ip=ip,
            initial_verdict=verdict,
            on_result=on_result,
            warn=partial(self._warn, pod, container),
            early_attempt_s=math.inf if kind is Kind.LIVENESS else early_attempt_s,
        )


def _hold_back_liveness(tickers: dict[Kind, Ticker]) -> None:
    """Skip the liveness ticks until a kubelet would have seen the startup probe pass."""
    if Kind.STARTUP in tickers and Kind.LIVENESS in tickers:
        has_started_s = tickers[Kind.STARTUP].due_s + RELIST_S
        tickers[Kind.LIVENESS].skip_ticks_before(has_started_s - ROUNDING_S)


def _restored_verdicts(pod: Pod, container: Container, run_id: str) -> dict[Kind, Verdict]:
    """Restore verdicts from the pod's status, so that an agent restart changes nothing."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    for status in statuses:
        if status.name == container.name and status.container_id == run_id:
            return {
                Kind.READINESS: Verdict(passing=status.ready),
                Kind.STARTUP: Verdict(passing=bool(status.started)),
                Kind.LIVENESS: Verdict(passing=True),
            }
    return {}
