"""VPA checkpoints: persist the usage history of containers across restarts.

Without them, recommendations after a restart would be based on current usage alone.

Source: kubernetes/autoscaler, vertical-pod-autoscaler/pkg/recommender/{checkpoint,util}.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta

from pybernetes.api.autoscaling_k8s_io_v1 import (
    HistogramCheckpoint,
    VerticalPodAutoscaler,
    VerticalPodAutoscalerCheckpoint,
    VerticalPodAutoscalerCheckpointStatus,
)
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Create, Patch, tree_of
from ..ownership import controller_reference
from .histogram import Buckets, Histogram
from .recommender import CPU_CORES, MEMORY_BYTES, Usage

VERSION = "v3"
"""The version of the checkpoint format."""
WEIGHT_MAX = 10_000
"""Stored weight of the heaviest bucket; buckets that round to zero are omitted."""


@dataclass(frozen=True, slots=True)
class StoredCheckpoints:
    """A VPA's checkpoints by container name, and how often they are rewritten."""

    by_container: Mapping[str, VerticalPodAutoscalerCheckpoint]
    period: timedelta


def save_checkpoints(
    vpa: VerticalPodAutoscaler, usage: Mapping[str, Usage], stored: StoredCheckpoints, now: datetime
) -> Iterator[Action]:
    """Write a checkpoint for each container, unless its checkpoint is recent."""
    for container in sorted(usage):
        old = stored.by_container.get(container)
        updated_at = old.status.last_update_time if old else None
        if updated_at is not None and now < updated_at + stored.period:
            continue
        status = tree_of(_status(usage[container], now))
        if old is not None:
            # Only this controller writes checkpoints, so no resourceVersion precondition is needed.
            yield Patch(
                old, {"status": status | _histograms_patch(old, status)}, is_versioned=False
            )
            continue
        metadata: Json = {
            "name": f"{vpa.metadata.name}-{container}",
            "namespace": vpa.metadata.namespace,
            "ownerReferences": [controller_reference(vpa)],
        }
        spec = {"vpaObjectName": vpa.metadata.name, "containerName": container}
        yield Create(
            VerticalPodAutoscalerCheckpoint, {"metadata": metadata, "spec": spec, "status": status}
        )


def usage_of(checkpoint: VerticalPodAutoscalerCheckpoint) -> Usage:
    """Load the usage from a checkpoint; empty if its version is not supported."""
    status = checkpoint.status
    if status.version != VERSION:
        return Usage()
    return Usage(
        cpu=_load_histogram(status.cpu_histogram, CPU_CORES),
        memory=_load_histogram(status.memory_histogram, MEMORY_BYTES),
        first=status.first_sample_start,
        last=status.last_sample_start,
        samples=status.total_samples_count,
    )


def _status(usage: Usage, now: datetime) -> VerticalPodAutoscalerCheckpointStatus:
    return VerticalPodAutoscalerCheckpointStatus(
        last_update_time=now,
        version=VERSION,
        cpu_histogram=_histogram_checkpoint(usage.cpu),
        memory_histogram=_histogram_checkpoint(usage.memory),
        first_sample_start=usage.first,
        last_sample_start=usage.last,
        total_samples_count=usage.samples,
    )


def _histogram_checkpoint(histogram: Histogram) -> HistogramCheckpoint:
    """Convert a histogram to its stored form, with weights scaled to integers up to WEIGHT_MAX."""
    heaviest = max(histogram.weights.values(), default=1.0)
    shares = {
        str(index): round(weight / heaviest * WEIGHT_MAX)
        for index, weight in sorted(histogram.weights.items())
    }
    return HistogramCheckpoint(
        reference_timestamp=histogram.since,
        bucket_weights={index: share for index, share in shares.items() if share},
        total_weight=sum(histogram.weights.values()),
    )


def _load_histogram(checkpoint: HistogramCheckpoint, buckets: Buckets) -> Histogram:
    """Restore a histogram, scaling the stored integers so that they add up to `total_weight`."""
    total = sum(checkpoint.bucket_weights.values())
    if not total or checkpoint.reference_timestamp is None:
        return Histogram(buckets)
    weight_per_share = checkpoint.total_weight / total
    weights = {
        int(index): share * weight_per_share for index, share in checkpoint.bucket_weights.items()
    }
    return Histogram(buckets, weights, checkpoint.reference_timestamp)


def _histograms_patch(old: VerticalPodAutoscalerCheckpoint, new_status: Json) -> Json:
    """Return a merge patch for the histograms that also removes buckets that no longer exist."""
    old_histograms = {
        "cpuHistogram": old.status.cpu_histogram,
        "memoryHistogram": old.status.memory_histogram,
    }
    patch = {}
    for name, old_histogram in old_histograms.items():
        histogram = new_status.get(name, {})
        weights = dict.fromkeys(old_histogram.bucket_weights) | histogram.get("bucketWeights", {})
        patch[name] = {**histogram, "bucketWeights": weights}
    return patch
