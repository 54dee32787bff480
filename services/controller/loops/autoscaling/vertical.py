"""Wires up the VPA controller, whose decisions are in `core/autoscaling/vertical.py`."""

from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import Any

from pybernetes.api.autoscaling_k8s_io_v1 import (
    VerticalPodAutoscaler,
    VerticalPodAutoscalerCheckpoint,
)
from pybernetes.api.autoscaling_v1 import CrossVersionObjectReference
from pybernetes.api.core_v1 import LimitRange
from pybernetes.api.metrics_v1beta1 import PodMetrics
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.logs import get_logger
from pybernetes.machinery import errors

from ...config import Config
from ...core.autoscaling import vertical
from ...core.autoscaling.checkpoints import StoredCheckpoints, usage_of
from ...core.autoscaling.observations import UsageHistory, update_history
from ...core.pods import is_active
from ...perform import Performer
from ...shell import Controller
from ..parts import ControllerContext, Loop, on_spec_change
from .attempts import Attempts
from .scales import Scales
from .selections import pods_of, selector_of

NAME = "vertical-pod-autoscaler"
EVENT_SOURCE = "vpa-updater"
"""The source component of this controller's Events, as in the upstream VPA."""
CHECKPOINT_PERIOD = timedelta(minutes=1)
"""The checkpoint interval: a restart loses at most this much history."""

log = get_logger(NAME)


class VpaObserver:
    """Gathers the inputs for VPA reconciles, and keeps each VPA's usage history."""

    def __init__(self, context: ControllerContext, config: Config) -> None:
        self.vpas = context.caches.of(VerticalPodAutoscaler)
        self.checkpoints = context.caches.of(VerticalPodAutoscalerCheckpoint)
        self.checkpoints.add_index("autoscaler", _autoscaler_keys)
        self.limit_ranges = context.caches.of(LimitRange)
        self.pods = context.caches.pods
        self._client = context.client
        self._scales = Scales(context.client, context.discovery)
        self._histories: dict[Key, UsageHistory] = {}
        self._period_s = config.vertical_pod_autoscaler_sync_period_s
        self._can_resize = config.release.serves("", "pods/resize")
        self._clock = context.clock

    async def observe(self, key: Key) -> vertical.Observed | None:
        """Add the current metrics to the VPA's history, and return the reconcile's inputs.

        Returns None if the VPA is gone.
        """
        vpa = self.vpas.get(*key)
        if vpa is None:
            self._histories.pop(key, None)
            return None
        namespace, _ = key
        target = vpa.spec.target_ref or CrossVersionObjectReference()
        selector = ""
        replicas = None
        error = ""
        try:
            selector, replicas = await self._scales.pods(namespace, target)
        except errors.Unavailable, errors.Timeout:
            raise
        except errors.ApiError as api_error:
            error = f"Cannot read targetRef. Reason: {api_error.message}"
        selected = pods_of(self.pods, namespace, selector_of(selector)) if selector else []
        active = [pod for pod in selected if is_active(pod)]
        metrics = await self._pod_metrics(namespace, selector) if active else ()
        checkpoints = {
            checkpoint.spec.container_name: checkpoint
            for checkpoint in self.checkpoints.by_index("autoscaler", "/".join(key))
        }
        history = self._histories.get(key)
        if history is None:  # this process has not seen the VPA yet: resume from the checkpoints
            history = UsageHistory(
                {name: usage_of(checkpoint) for name, checkpoint in checkpoints.items()}
            )
        history = update_history(history, active, metrics)
        self._histories[key] = history
        return vertical.Observed(
            vpa=vpa,
            error=error,
            pods=active,
            replicas=len(active) if replicas is None else replicas,
            usage=history.usage,
            checkpoints=StoredCheckpoints(checkpoints, CHECKPOINT_PERIOD),
            ranges=self.limit_ranges.list(namespace),
            period_s=self._period_s,
            now=self._clock.now(),
            can_resize=self._can_resize,
        )

    async def _pod_metrics(self, namespace: str, selector: str) -> Sequence[PodMetrics]:
        """Return the pods' metrics; none on an error, since the next sync retries."""
        try:
            pod_metrics = await self._client.list(PodMetrics, namespace, label_selector=selector)
        except errors.ApiError as error:
            log.warning("no metrics", namespace=namespace, selector=selector, why=error.message)
            return ()
        return pod_metrics.items


def vertical_pod_autoscalers(context: ControllerContext, config: Config) -> Loop:
    """Build the VPA controller; it syncs periodically, and when a VPA's spec changes."""
    observer = VpaObserver(context, config)
    needs: tuple[Informer[Any], ...] = (
        observer.vpas,
        observer.checkpoints,
        observer.limit_ranges,
        observer.pods,
    )
    events = EventRecorder(
        context.client, component=EVENT_SOURCE, clock=context.clock, ids=context.ids
    )
    context.tasks.create_task(events.run(), name=f"events-{NAME}")
    controller: Controller[Key, vertical.Observed] = Controller(
        NAME,
        observe=observer.observe,
        reconcile=vertical.reconcile,
        perform=Attempts(Performer(NAME, context.client, events), context.client),
        keys=lambda: map(key_of, observer.vpas.list()),
        needs=needs,
        caches=context.caches,
        clock=context.clock,
        progress=context.client.progress,
        request_progress=context.client.request_progress,
    )

    observer.vpas.add_handler(on_spec_change(controller.queue.add))
    return controller


def _autoscaler_keys(checkpoint: VerticalPodAutoscalerCheckpoint) -> Iterator[str]:
    yield f"{checkpoint.metadata.namespace}/{checkpoint.spec.vpa_object_name}"
