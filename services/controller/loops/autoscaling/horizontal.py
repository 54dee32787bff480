"""Wires up the HPA controller, whose decisions are in `core/autoscaling/horizontal.py`."""

from collections.abc import Iterator, Sequence
from typing import Any

from pybernetes.api.apps_v1 import Deployment, StatefulSet
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import errors
from pybernetes.machinery.releases import Release

from ...config import Config
from ...core.actions import Action
from ...core.autoscaling import horizontal
from ...core.autoscaling.behavior import History
from ...core.autoscaling.metrics import Reading
from ...core.autoscaling.replicas import ReadinessDelays
from ...core.autoscaling.targets import TargetScale
from ...perform import Performer
from ...shell import Controller
from ..parts import ControllerContext, Loop, on_spec_change
from .attempts import Attempts
from .metrics import MetricsClient
from .scales import Scales
from .selections import Selections, pods_of, selector_of

NAME = "horizontal-pod-autoscaler"
"""The controller name, also used as the source component of its Events, as in Kubernetes."""


class HpaObserver:
    """Gathers the inputs for HPA reconciles, and keeps each HPA's history between them."""

    def __init__(self, context: ControllerContext, config: Config) -> None:
        self.hpas = context.caches.of(HorizontalPodAutoscaler)
        self.hpas.add_index("target", _target_keys)
        self.pods = context.caches.pods
        self._scales = Scales(context.client, context.discovery)
        self._metrics = MetricsClient(context.client, self._scales)
        self._selections = Selections()
        """Each HPA's pod selector, to detect several HPAs that select the same pods."""
        self._histories: dict[Key, History] = {}
        """Each HPA's recent recommendations and scale events."""
        self._settings = _settings_from(config)
        self._clock = context.clock

    async def observe(self, key: Key) -> horizontal.Observed | None:
        """Read the target's Scale and, if needed, the metrics. Return None if the HPA is gone."""
        hpa = self.hpas.get(*key)
        if hpa is None:
            self._histories.pop(key, None)
            self._selections.remove(key)
            return None
        scale: TargetScale | None = None
        scale_error = ""
        pods: Sequence[Pod] = ()
        readings: Sequence[Reading] = ()
        try:
            scale = await self._scales.get(hpa.metadata.namespace, hpa.spec.scale_target_ref)
        except errors.Unavailable, errors.Timeout:
            raise
        except errors.ApiError as api_error:
            scale_error = api_error.message
        release = self._settings.release
        if scale is not None and horizontal.uses_metrics(hpa, scale.spec.replicas, release):
            pods = self._record_selector_and_list_pods(key, scale.status.selector)
            readings = await self._metrics.read(hpa, scale.status.selector)
        return horizontal.Observed(
            hpa=hpa,
            scale=scale,
            error=scale_error,
            pods=pods,
            selecting_hpas=self._selections.of(pods),
            readings=readings,
            history=self._histories.get(key, History()),
            settings=self._settings,
            now=self._clock.now(),
        )

    def reconcile(self, observed: horizontal.Observed) -> Iterator[Action]:
        """Reconcile an HPA and store its new history. Kubernetes: `reconcileKey`."""
        self._histories[key_of(observed.hpa)] = yield from horizontal.reconcile(observed)

    def _record_selector_and_list_pods(self, key: Key, selector_text: str) -> Sequence[Pod]:
        """An empty or invalid selector matches no pods."""
        selector = selector_of(selector_text)
        if selector.is_nothing:
            self._selections.remove(key)
            return ()
        self._selections.put(key, selector)
        namespace, _ = key
        return pods_of(self.pods, namespace, selector)


def horizontal_pod_autoscalers(context: ControllerContext, config: Config) -> Loop:
    """Build the HPA controller; it syncs periodically, and on changes to an HPA or its target.

    Kubernetes: `NewHorizontalController`.
    """
    observer = HpaObserver(context, config)
    hpas = observer.hpas
    release = config.release
    needs: tuple[Informer[Any], ...] = (hpas, observer.pods)
    events = EventRecorder(context.client, component=NAME, clock=context.clock, ids=context.ids)
    context.tasks.create_task(events.run(), name=f"events-{NAME}")
    controller: Controller[Key, horizontal.Observed] = Controller(
        NAME,
        observe=observer.observe,
        reconcile=observer.reconcile,
        perform=Attempts(Performer(NAME, context.client, events), context.client),
        keys=lambda: map(key_of, hpas.list()),
        needs=needs,
        caches=context.caches,
        clock=context.clock,
        progress=context.client.progress,
        request_progress=context.client.request_progress,
    )

    def target_changed(old: Any, new: Any) -> None:
        """Enqueue the HPAs of a target that is new, or was scaled beyond their limits."""
        if new is None or (old is not None and old.spec.replicas == new.spec.replicas):
            return
        meta = new.metadata
        replicas = 1 if new.spec.replicas is None else new.spec.replicas
        target_key = _target_key(meta.namespace, new.resource.group, new.resource.kind, meta.name)
        for hpa in hpas.by_index("target", target_key):
            if old is None or _is_outside_limits(hpa, replicas, release):
                controller.queue.add(key_of(hpa))

    hpas.add_handler(on_spec_change(controller.queue.add))
    for kind in (Deployment, StatefulSet):
        context.caches.of(kind).add_handler(target_changed)
    return controller


def _is_outside_limits(hpa: HorizontalPodAutoscaler, replicas: int, release: Release) -> bool:
    # An HPA ignores its metrics only for a target with zero replicas, or one outside its limits.
    return replicas != 0 and not horizontal.uses_metrics(hpa, replicas, release)


def _settings_from(config: Config) -> horizontal.Settings:
    return horizontal.Settings(
        period_s=config.horizontal_pod_autoscaler_sync_period_s,
        down_window_s=config.horizontal_pod_autoscaler_downscale_stabilization_s,
        tolerance=config.horizontal_pod_autoscaler_tolerance,
        readiness_delays=ReadinessDelays(
            config.horizontal_pod_autoscaler_cpu_initialization_period_s,
            config.horizontal_pod_autoscaler_initial_readiness_delay_s,
        ),
        release=config.release,
    )


def _target_keys(hpa: HorizontalPodAutoscaler) -> Iterator[str]:
    ref = hpa.spec.scale_target_ref
    group = ref.api_version.rpartition("/")[0]
    yield _target_key(hpa.metadata.namespace, group, ref.kind, ref.name)


def _target_key(namespace: str, group: str, kind: str, name: str) -> str:
    return f"{namespace}/{group}/{kind}/{name}"
