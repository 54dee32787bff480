"""Metric counters for the operations on pods and containers.

Source: kubelet, pkg/kubelet/metrics/metrics.go and pkg/kubelet/prober/prober_manager.go.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from time import perf_counter
from typing import TYPE_CHECKING, Final

from pybernetes.api.core_v1 import Pod
from pybernetes.component.metrics import Histogram, labelled, labelled_histogram

from ..core.pods.probes import Kind

if TYPE_CHECKING:
    from prometheus_client.core import Metric

SHORT_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
LONG_S: Final = (0.1, 0.25, 0.5, 1, 2, 3, 5, 10, 30, 60, 120, 300, 600)
"""Pulling an image may take so long."""
PROBE: Final = ("probe_type", "container", "pod", "namespace")
GOOD, BAD = "successful", "failed"

Probed = tuple[str, str, str, str]
"""Values of `PROBE`."""


class Timings:
    """How long things took, by what they are."""

    def __init__(self, limits_s: tuple[float, ...]) -> None:
        self._limits_s = limits_s
        self._of: dict[tuple[str, ...], Histogram] = {}

    def add(self, labels: tuple[str, ...], took_s: float) -> None:
        """Count one."""
        self._of.setdefault(labels, Histogram(self._limits_s)).observe(took_s)

    def forget(self, labels: tuple[str, ...]) -> None:
        """Tell no more of something that is gone."""
        self._of.pop(labels, None)

    def items(self) -> Iterable[tuple[tuple[str, ...], Histogram]]:
        """Return all that was counted."""
        return self._of.items()


class Counts:
    """Of one node, since its agent began."""

    def __init__(self) -> None:
        self._operations = Timings(SHORT_S)
        self._errors: Counter[tuple[str, ...]] = Counter()
        self._passes = Timings(SHORT_S)
        self._starts = Timings(LONG_S)
        self._probes: Counter[tuple[str, ...]] = Counter()
        self._probe_times = Timings(SHORT_S)
        self._terminations: Counter[tuple[str, ...]] = Counter()

    @contextmanager
    def operation(self, name: str) -> Iterator[None]:
        """Count a block in which the runtime does something, as CRI calls it."""
        began_s = perf_counter()
        try:
            yield
        finally:
            self._operations.add((name,), perf_counter() - began_s)

    def failed(self, name: str) -> None:
        """Count an operation as one that failed, too."""
        self._errors[name,] += 1

    def passed(self, kind: str, took_s: float) -> None:
        """Count a look at a pod, with what was done then: `create`, `sync` or `kill`."""
        self._passes.add((kind,), took_s)

    def started(self, took_s: float) -> None:
        """Count a pod that runs, so long after it was seen first."""
        self._starts.add((), took_s)

    def terminated(self, runs: Iterable[tuple[str, str, str]]) -> None:
        """Count runs of containers that ended, by type, exit code and reason."""
        self._terminations.update(runs)

    def probed(self, which: Probed, uid: str, took_s: float, *, good: bool) -> None:
        """Count a probe."""
        self._probes[(*which, uid, GOOD if good else BAD)] += 1
        self._probe_times.add(which, took_s)

    def forget_probes(self, which: Probed, uid: str) -> None:
        """Tell no more of the probes of a container that is gone."""
        for result in (GOOD, BAD):
            self._probes.pop((*which, uid, result), None)
        self._probe_times.forget(which)

    def metrics(self) -> "Iterator[Metric]":
        """Yield all but the probes."""
        operations = "kubelet_runtime_operations"
        by_type = ("operation_type",)
        took = self._operations.items()
        yield labelled(
            f"{operations}_total",
            "Container runtime operations.",
            by_type,
            [(labels, each.count) for labels, each in took],
        )
        errors = self._errors.items()
        yield labelled(
            f"{operations}_errors_total", "Failed container runtime operations.", by_type, errors
        )
        yield labelled(
            "kubelet_terminated_containers_total",
            "Container terminations.",
            ("container_type", "exit_code", "reason"),
            self._terminations.items(),
        )
        for name, help, labels, timings in (
            (
                f"{operations}_duration_seconds",
                "Latency of container runtime operations.",
                by_type,
                self._operations,
            ),
            (
                "kubelet_pod_worker_duration_seconds",
                "Duration of pod syncs.",
                by_type,
                self._passes,
            ),
            (
                "kubelet_pod_start_duration_seconds",
                "Time from first seeing a pod until it runs.",
                (),
                self._starts,
            ),
        ):
            yield labelled_histogram(name, help, labels, timings.items())

    def probes(self) -> "Iterator[Metric]":
        """Yield what came of probes."""
        labels = (*PROBE, "pod_uid", "result")
        yield labelled("prober_probe_total", "Probes.", labels, self._probes.items())
        name = "prober_probe_duration_seconds"
        yield labelled_histogram(name, "Probe latency.", PROBE, self._probe_times.items())


def probed(pod: Pod, container: str, kind: Kind) -> Probed:
    """Return which probe it is."""
    return kind.value, container, pod.metadata.name, pod.metadata.namespace
