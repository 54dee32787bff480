"""Metrics of the volume manager: how long mounts take, and how many volumes are set up.

A volume is *resolved* once the agent has looked up its `Content`, such as a ConfigMap's data or a
PVC's PV. Its *plugin* is a label such as `kubernetes.io/configmap` or `kubernetes.io/csi:DRIVER`.

Source: kubelet, pkg/volume/util/metrics.go and pkg/kubelet/volumemanager/metrics.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from time import perf_counter
from typing import TYPE_CHECKING, Final

from pybernetes.api.core_v1 import Pod
from pybernetes.component.metrics import Timings, counter, labelled, labelled_histogram

from ..core.pods.admission import is_terminal
from ..core.volumes.contents import used_volumes
from ..core.volumes.kinds import Content
from ..core.volumes.plugins import CSI, plugin_of

if TYPE_CHECKING:
    from prometheus_client.core import Metric

MOUNT_BUCKETS_S: Final = (
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
    15.0,
    25.0,
    50.0,
    120.0,
    300.0,
    600.0,
)
DESIRED = "desired_state_of_world"
ACTUAL = "actual_state_of_world"
SUCCESS = "success"
FAILURE = "fail-unknown"


class VolumeMetrics:
    """The volumes of one node; a restarted agent counts them again as it syncs its pods."""

    def __init__(self, has_driver: Callable[[str], bool]) -> None:
        self._has_driver = has_driver
        self._mount_timings = Timings(MOUNT_BUCKETS_S)
        self._plugins: dict[str, dict[str, str]] = {}
        """Plugin names by pod and volume. A PVC's plugin is known only once its PV is."""
        self._mounted: dict[str, set[str]] = {}
        """The names of the volumes that are set up, by pod UID."""
        self._images_requested = 0
        self._images_mounted = 0
        self._images_failed = 0

    def record_resolved(self, pod: Pod, contents: Sequence[Content]) -> None:
        """Record the plugins of a pod's volumes whose contents have been looked up.

        `contents` is in the order of the volumes, and may cover only the first few.
        """
        if contents:
            self._plugins.setdefault(pod.metadata.uid, {}).update(
                (volume.name, plugin_of(volume, content))
                for volume, content in zip(used_volumes(pod), contents, strict=False)
            )

    def record_unresolved(self, pod: Pod, index: int) -> None:
        """Count a failed mount for the pod's used volume at `index`, which cannot be resolved."""
        if plugin := plugin_of(used_volumes(pod)[index]):
            self._record_mount(plugin, FAILURE, 0.0)

    @contextmanager
    def track_mount(self, uid: str, volume: str) -> Iterator[None]:
        """Measure the enclosed mount of a resolved volume, unless it is already set up."""
        plugin = self._plugins[uid][volume]
        started_s = perf_counter()
        try:
            yield
        except Exception:
            self._record_mount(plugin, FAILURE, perf_counter() - started_s)
            raise
        mounted = self._mounted.setdefault(uid, set())
        if volume not in mounted:
            mounted.add(volume)
            self._record_mount(plugin, SUCCESS, perf_counter() - started_s)

    @contextmanager
    def count_image_mount(self) -> Iterator[None]:
        """Count the enclosed mount of a pulled image. Kubernetes: `incrementImageVolumeMetrics`."""
        self._images_requested += 1
        try:
            yield
        except OSError:
            self._images_failed += 1
            raise
        self._images_mounted += 1

    def record_in_use(self, uid: str) -> None:
        """Record that all resolved volumes of a pod are set up."""
        if uid in self._plugins:
            self._mounted[uid] = set(self._plugins[uid])

    def forget(self, uid: str) -> None:
        """Record that a pod's volumes are torn down."""
        self._plugins.pop(uid, None)
        self._mounted.pop(uid, None)

    def collect(self, pods: Iterable[Pod]) -> "Iterator[Metric]":
        """Yield all metrics, given the pods of the node."""
        totals: Counter[tuple[str, str]] = Counter()
        for pod in pods:
            if is_terminal(pod):
                continue
            plugins = self._plugins.get(pod.metadata.uid, {})
            for volume in used_volumes(pod):
                if plugin := plugins.get(volume.name) or plugin_of(volume):
                    totals[plugin, DESIRED] += 1
                    totals[plugin, ACTUAL] += 0  # so that this series exists too
        # iterate over copies: other threads set up volumes concurrently
        for uid, names in list(self._mounted.items()):
            totals.update((self._plugins[uid][name], ACTUAL) for name in list(names))
        yield labelled(
            "volume_manager_total_volumes",
            "Volumes that pods need, and volumes that are set up.",
            ("plugin_name", "state"),
            totals.items(),
        )
        yield labelled_histogram(
            "storage_operation_duration_seconds",
            "Duration of volume operations.",
            ("volume_plugin", "operation_name", "status", "migrated"),
            self._mount_timings.items(),
        )
        for name, help_text, count in (
            ("requested", "Image volumes that containers asked for.", self._images_requested),
            ("mounted_succeed", "Mounts of image volumes that worked.", self._images_mounted),
            ("mounted_errors", "Mounts of image volumes that failed.", self._images_failed),
        ):
            yield counter(f"kubelet_image_volume_{name}_total", help_text, count)

    def _record_mount(self, plugin: str, status: str, duration_s: float) -> None:
        kind, _, driver = plugin.partition(":")
        if kind == CSI and not self._has_driver(driver):
            # Unregistered drivers share one label, since users can choose arbitrary driver names.
            plugin = CSI
        self._mount_timings.add((plugin, "volume_mount", status, "false"), duration_s)
