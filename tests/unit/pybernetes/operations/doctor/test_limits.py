from pathlib import Path

import pytest

from pybernetes.cluster import host_isolation
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.doctor import limits
from pybernetes.services.nodeagent.runtime.choice import RuntimeChoice, record_runtime


@pytest.mark.parametrize(
    ("runtime", "fix"),
    [
        ("process", "pybernetes down && pybernetes up --strict"),
        ("docker", "pybernetes up --runtime process --name other"),
    ],
)
def test_an_upgraded_cluster_is_told_how_its_nodes_get_networks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, runtime: str, fix: str
) -> None:
    monkeypatch.setattr(host_isolation, "routing_restriction", lambda: None)
    spec = ClusterSpec(tmp_path, privileged=True, strict=False, keeps_shared_network=True)
    record_runtime(spec.image_store, RuntimeChoice(runtime, "it was detected"))
    (line,) = (line for line in limits.limits(spec) if limits.SHARED_PORTS in line)
    assert line.endswith(f"Fix: {fix}")
