"""Metric counters for the operations on pods and containers.

Source: kubelet, pkg/kubelet/metrics/metrics.go and pkg/kubelet/prober/prober_manager.go.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from pybernetes.api.core_v1 import Pod
from pybernetes.component.metrics import DEFAULT_BUCKETS_S, Timings, labelled, labelled_histogram

from ..core.pods.plan import (
    CreateSandbox,
    ReleaseNetwork,
    RemoveSandbox,
    ResizeContainer,
    StartContainer,
    StopContainer,
)
from ..core.pods.probes import Kind

if TYPE_CHECKING:
    from prometheus_client.core import Metric

OPERATIONS: Final = {
    CreateSandbox: "run_podsandbox",
    StartContainer: "start_container",
    ResizeContainer: "update_container_resources",
    StopContainer: "stop_container",
    ReleaseNetwork: "stop_podsandbox",
    RemoveSandbox: "remove_podsandbox",
}
"""The metric label of each step, named as in CRI."""

OPERATION_BUCKETS_S: Final = tuple(0.005 * 2.5**power for power in range(14))
START_BUCKETS_S: Final = (
    0.5,
    1,
    2,
    3,
    4,
    5,
    6,
    8,
    10,
    20,
    30,
    45,
    60,
    120,
    180,
    240,
    300,
    360,
    480,
    600,
    900,
    1200,
    1800,
    2700,
    3600,
)
PROBE_LABELS: Final = ("probe_type", "container", "pod", "namespace")
SUCCESSFUL = "successful"
FAILED = "failed"

ProbeLabels = tuple[str, str, str, str]
"""Label values for `PROBE_LABELS`."""


class Counts:
    """The metrics of one node since its agent started.

    The counters are keyed by tuples of label values.
    """

    def __init__(self) -> None:
        self._operations = Timings(OPERATION_BUCKETS_S)
        self._errors: Counter[tuple[str, ...]] = Counter()
        self._syncs = Timings(DEFAULT_BUCKETS_S)
        self._starts = Timings(START_BUCKETS_S)
        self._probes: Counter[tuple[str, ...]] = Counter()
        self._probe_times = Timings(DEFAULT_BUCKETS_S)
        self._terminations: Counter[tuple[str, ...]] = Counter()
        self._user_namespace_starts: Counter[str] = Counter()
        """Keyed by the suffix of the metric's name: "total" or "errors_total"."""

    def record_pod_start(self, pod: Pod) -> None:
        """Count an attempt to create a pod's sandbox, if the pod has a user namespace."""
        if pod.spec.host_users is False:
            self._user_namespace_starts["total"] += 1

    def record_pod_start_error(self, pod: Pod) -> None:
        """Count a failure of such an attempt, or of the first containers in the new sandbox."""
        if pod.spec.host_users is False:
            self._user_namespace_starts["errors_total"] += 1

    @contextmanager
    def track_operation(self, name: str) -> Iterator[None]:
        """Time a runtime operation, named as in CRI, and count its errors."""
        with self._operations.timed(name):
            try:
                yield
            except Exception:
                self.record_error(name)
                raise

    def record_error(self, name: str) -> None:
        """Count an error of a runtime operation."""
        self._errors[(name,)] += 1

    def record_sync(self, sync_type: str, duration_s: float) -> None:
        """Record a pod sync of type `create`, `sync` or `kill`."""
        self._syncs.add((sync_type,), duration_s)

    def record_start(self, duration_s: float) -> None:
        """Record the time from first seeing a pod until it runs."""
        self._starts.add((), duration_s)

    def record_terminations(self, runs: Iterable[tuple[str, str, str]]) -> None:
        """Count container terminations by container type, exit code and reason."""
        self._terminations.update(runs)

    def record_probe(
        self, labels: ProbeLabels, uid: str, duration_s: float, *, success: bool
    ) -> None:
        """Record a probe's result and duration."""
        self._probes[(*labels, uid, SUCCESSFUL if success else FAILED)] += 1
        self._probe_times.add(labels, duration_s)

    def forget_probes(self, labels: ProbeLabels, uid: str) -> None:
        """Drop the probe series of a removed container."""
        for result in (SUCCESSFUL, FAILED):
            self._probes.pop((*labels, uid, result), None)
        self._probe_times.forget(labels)

    def metrics(self) -> "Iterator[Metric]":
        """Yield all metrics except those of probes."""
        prefix = "kubelet_runtime_operations"
        label_names = ("operation_type",)
        durations = self._operations.items()
        yield labelled(
            f"{prefix}_total",
            "Container runtime operations.",
            label_names,
            [(labels, histogram.count) for labels, histogram in durations],
        )
        errors = [(labels, self._errors[labels]) for labels, _ in durations]
        yield labelled(
            f"{prefix}_errors_total", "Failed container runtime operations.", label_names, errors
        )
        yield labelled(
            "kubelet_terminated_containers_total",
            "Container terminations.",
            ("container_type", "exit_code", "reason"),
            self._terminations.items(),
        )
        for suffix, help in (
            ("total", "Starts of pods with a user namespace."),
            ("errors_total", "Failed starts of pods with a user namespace."),
        ):
            name = f"kubelet_started_user_namespaced_pods_{suffix}"
            yield labelled(name, help, (), [((), self._user_namespace_starts[suffix])])
        yield labelled_histogram(
            f"{prefix}_duration_seconds",
            "Latency of container runtime operations.",
            label_names,
            self._operations.items(),
        )
        yield labelled_histogram(
            "kubelet_pod_worker_duration_seconds",
            "Duration of pod syncs.",
            label_names,
            self._syncs.items(),
        )
        yield labelled_histogram(
            "kubelet_pod_start_duration_seconds",
            "Time from first seeing a pod until it runs.",
            (),
            self._starts.items(),
        )

    def probes(self) -> "Iterator[Metric]":
        """Yield the probe metrics."""
        labels = (*PROBE_LABELS, "pod_uid", "result")
        yield labelled("prober_probe_total", "Probes.", labels, self._probes.items())
        name = "prober_probe_duration_seconds"
        yield labelled_histogram(name, "Probe latency.", PROBE_LABELS, self._probe_times.items())


def probe_labels(pod: Pod, container: str, kind: Kind) -> ProbeLabels:
    """Return the label values of a probe."""
    return kind.value, container, pod.metadata.name, pod.metadata.namespace
