"""An HPA that Kubernetes 1.36 stored has no generation until its spec changes on 1.37."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.apiserver_process import ApiServerProcess

pytestmark = pytest.mark.core

HPAS = "/apis/autoscaling/{}/namespaces/default/horizontalpodautoscalers"
MERGE = {"Content-Type": "application/merge-patch+json"}
QUEUE = {"metric": {"name": "queue"}, "target": {"type": "Value", "value": "1"}}


def test_generations_and_zero_replicas_begin_when_the_version_is_raised(tmp_path: Path) -> None:
    def patch(version: str, body: Any, subresource: str = "") -> Any:
        path = f"{HPAS.format(version)}/web{subresource}"
        status, hpa = server.request("PATCH", path, body, headers=MERGE)
        return hpa["metadata"].get("generation") if status == 200 else hpa["message"]

    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {"scaleTargetRef": target, "maxReplicas": 2}
    zero = {"spec": {"minReplicas": 0, "metrics": [{"type": "External", "external": QUEUE}]}}
    server = ApiServerProcess(tmp_path, "pybernetes")
    with server.running():
        server.request("POST", HPAS.format("v2"), {"metadata": {"name": "web"}, "spec": spec})
        assert patch("v1", {"spec": {"maxReplicas": 3}}) is None
        assert patch("v2", zero).endswith("Invalid value: 0: must be greater than or equal to 1")
        server.stop("apiserver")
        server.flags = ("--emulated-version=1.37",)
        server.start_apiserver()
        assert patch("v2", {"status": {"observedGeneration": 0}}, "/status") is None
        assert "Object or External metric" in patch("v1", {"spec": {"minReplicas": 0}})
        assert patch("v2", zero) == 1
        assert patch("v1", {"metadata": {"labels": {"same": "spec"}}}) == 1
        assert patch("v1", {"spec": {"maxReplicas": 4}}) == 2
