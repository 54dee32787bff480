"""PodMetrics and NodeMetrics objects, and their table rows."""

from datetime import UTC, datetime

from pybernetes.services.apiserver.core.resources.metrics import (
    PodMetrics,
    ResourceUsage,
    Window,
    of_node,
    of_pod,
)

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
WINDOW = Window(NOW, 12.5)


def test_pod_metrics_list_containers_and_the_row_sums_them() -> None:
    pod = {"metadata": {"name": "web", "namespace": "default", "labels": {"a": "b"}, "uid": "1"}}
    usage = {"side": ResourceUsage(250_000_000, 3 << 20), "main": ResourceUsage(1_234_567, 1 << 20)}
    metrics = of_pod(pod, WINDOW, usage)
    assert metrics == {
        "kind": "PodMetrics",
        "metadata": {
            "name": "web",
            "namespace": "default",
            "labels": {"a": "b"},
            "creationTimestamp": "2026-01-02T03:04:05Z",
        },
        "timestamp": "2026-01-02T03:04:05Z",
        "window": "12.5s",
        "containers": [
            {"name": "main", "usage": {"cpu": "1234567n", "memory": "1Mi"}},
            {"name": "side", "usage": {"cpu": "250m", "memory": "3Mi"}},
        ],
    }
    row = [column.value(metrics, NOW) for column in PodMetrics.columns]
    assert row == ["web", "251234567n", "4Mi", "12.5s"]


def test_node_metrics_have_usage_and_no_namespace() -> None:
    metrics = of_node({"metadata": {"name": "node-1"}}, WINDOW, ResourceUsage(0, 512))
    assert metrics["usage"] == {"cpu": "0", "memory": "0"}
    assert "namespace" not in metrics["metadata"]
