"""The probes of one pod: a task for each probe of each running container."""

import asyncio
from collections.abc import Callable
from dataclasses import field, replace

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.client.events import EventRecorder
from pybernetes.machinery.dataclass import dataclass

from ..core.pods.observed import ContainerRun, Observed
from ..core.pods.probes import Health, Kind, Verdict, health, initial, of
from ..core.pods.stop_order import is_sidecar
from .prober import Prober, probe_for_ever
from .startup import wait_until_started


@dataclass(slots=True)
class _Followed:
    """The probe state of one run."""

    run_id: str
    verdicts: dict[Kind, Verdict]
    tasks: list[asyncio.Task[None]] = field(default_factory=list)
    is_starting: bool = False
    """The container has no probe and may still exit right after starting."""

    def end_all_but_readiness(self) -> None:
        """Cancel the liveness and startup probes of a terminating container."""
        for task in self.tasks:
            if not task.get_name().startswith(Kind.READINESS.value):
                task.cancel()


class PodProbes:
    """Manages the probes of one pod; `tasks` must be set before `follow`."""

    tasks: asyncio.TaskGroup

    def __init__(
        self, prober: Prober, recorder: EventRecorder, changed: Callable[[], None]
    ) -> None:
        self._prober = prober
        self._recorder = recorder
        self._changed = changed
        self._followed: dict[str, _Followed] = {}
        self._has_new_starts = False

    def is_starting(self) -> bool:
        """Return whether a container without probes has not finished starting."""
        return any(each.is_starting for each in self._followed.values())

    def take_new_starts(self) -> bool:
        """Return whether such a container has appeared since the last call."""
        has_new, self._has_new_starts = self._has_new_starts, False
        return has_new and self.is_starting()

    def follow(self, pod: Pod, observed: Observed) -> dict[str, Health]:
        """Start and stop probes to match the running containers; return their health."""
        running = {run.name: run for run in observed.running()}
        for name in [name for name in self._followed if name not in running]:
            self._forget(name)
        found: dict[str, Health] = {}
        for container in (*pod.spec.init_containers, *pod.spec.containers):
            run = running.get(container.name)
            if run is None:
                continue
            known = self._followed.get(container.name)
            if known is None or known.run_id != run.id:
                self._forget(container.name)
                known = self._begin(pod, observed, container, run.id)
                if _needs_startup_check(pod, container, run, known):
                    known.is_starting = self._has_new_starts = True
                    work, name = self._await_startup(known, run.pid), f"Readiness-{run.name}"
                    known.tasks.append(self.tasks.create_task(work, name=name))
            if pod.metadata.deletion_timestamp is not None:
                known.end_all_but_readiness()
            probed = health(container, known.verdicts)
            found[container.name] = replace(probed, ready=probed.ready and not known.is_starting)
        return found

    async def _await_startup(self, known: _Followed, pid: int) -> None:
        await wait_until_started(pid)
        known.is_starting = False
        self._changed()

    def stop(self) -> None:
        """Cancel all probes."""
        for name in list(self._followed):
            self._forget(name)

    def _forget(self, name: str) -> None:
        known = self._followed.pop(name, None)
        for task in known.tasks if known else ():
            task.cancel()

    def _begin(self, pod: Pod, observed: Observed, container: Container, run_id: str) -> _Followed:
        known = self._followed[container.name] = _Followed(run_id, _before(pod, container, run_id))
        if pod.metadata.deletion_timestamp is not None:
            return known  # as in the kubelet, a terminating pod is not probed

        def tell(kind: Kind, verdict: Verdict, said: str | None) -> None:
            turned = verdict.passing != known.verdicts.get(kind, initial(kind)).passing
            known.verdicts[kind] = verdict
            probe = of(container)[kind]
            if said is not None:
                self._warn(pod, container, "Unhealthy", f"{kind.value} probe failed: {said}")
            if turned or (kind is Kind.STARTUP and verdict.has_failed(probe)):
                self._changed()

        ip = observed.sandbox.ip if observed.sandbox else ""
        for kind in of(container):
            work = self._run(known, pod, container, kind, ip, tell)
            known.tasks.append(self.tasks.create_task(work, name=f"{kind.value}-{container.name}"))
        return known

    def _warn(self, pod: Pod, container: Container, reason: str, text: str) -> None:
        listed = "initContainers" if container in pod.spec.init_containers else "containers"
        path = f"spec.{listed}{{{container.name}}}"
        self._recorder.event(pod, "Warning", reason, text, field_path=path)

    async def _run(
        self,
        known: _Followed,
        pod: Pod,
        container: Container,
        kind: Kind,
        ip: str,
        tell: Callable[[Kind, Verdict, str | None], None],
    ) -> None:
        """Run one probe's loop; liveness and readiness wait for the startup probe."""
        if kind is not Kind.STARTUP and container.startup_probe is not None:
            startup = next((t for t in known.tasks if t.get_name().startswith("Startup")), None)
            if startup is not None and not known.verdicts.get(Kind.STARTUP, Verdict(False)).passing:
                await asyncio.wait([startup])
        probe = of(container)[kind]
        verdict = known.verdicts.get(kind, initial(kind))
        if kind is Kind.STARTUP and verdict.passing:
            return

        def warn(kind: Kind, said: str) -> None:
            self._warn(pod, container, "ProbeWarning", f"{kind.value} probe warning: {said}")

        await probe_for_ever(self._prober, pod, container, kind, probe, ip, verdict, tell, warn)


def _needs_startup_check(
    pod: Pod, container: Container, run: ContainerRun, known: _Followed
) -> bool:
    """Return whether a new container would become ready merely by running."""
    if container in pod.spec.init_containers and not is_sidecar(container):
        return False
    has_probe = container.readiness_probe is not None or container.startup_probe is not None
    was_ready = known.verdicts.get(Kind.READINESS, initial(Kind.READINESS)).passing
    return bool(run.pid) and not (has_probe or was_ready)


def _before(pod: Pod, container: Container, run_id: str) -> dict[Kind, Verdict]:
    """Restore verdicts from the pod's status, so that an agent restart changes nothing."""
    every = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    for each in every:
        if each.name == container.name and each.container_id == run_id:
            return {
                Kind.READINESS: Verdict(passing=each.ready),
                Kind.STARTUP: Verdict(passing=bool(each.started)),
                Kind.LIVENESS: Verdict(passing=True),
            }
    return {}
