"""In-process clusters, run as tasks of one event loop: startup, crashes and cleanup.

They use uvloop, because asyncio leaks sockets that are closed during a handshake.
"""

import asyncio
import os
import threading
from pathlib import Path

import pytest
import uvloop

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client import connect
from pybernetes.cluster.in_process import running
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.pytest import Clusters
from pybernetes.pytest.clusters import DEFAULT_RUNTIME


def resource_counts() -> tuple[int, int, int]:
    """Count open file descriptors, threads (except the loop's pool) and tasks."""
    threads = [each for each in threading.enumerate() if not each.name.startswith("uvloop_")]
    return len(os.listdir("/dev/fd")), len(threads), len(asyncio.all_tasks())


def test_consecutive_clusters_leak_no_descriptors_threads_or_tasks(tmp_path: Path) -> None:
    async def scenario() -> None:
        counts = []
        for number in range(6):
            initial_spec = ClusterSpec(tmp_path / str(number), runtime=DEFAULT_RUNTIME)
            async with (
                running(initial_spec, tmp_path / "keys") as spec,
                connect(spec.kubeconfig) as client,
            ):
                assert [node.metadata.name for node in (await client.list(Node)).items] == [
                    "node-1"
                ]
            assert (spec.logs / "apiserver.log").read_text().count("serving gRPC") == 1
            counts.append(resource_counts())
        # The first cluster starts long-lived threads. What earlier tests left may close meanwhile.
        baseline, *later = counts[1:]
        for count in later:
            assert all(now <= before for now, before in zip(count, baseline, strict=True)), counts

    uvloop.run(scenario())


def test_pods_are_cleaned_up_when_the_cluster_stops(tmp_path: Path) -> None:
    async def scenario() -> None:
        container = {"name": "main", "image": "any", "command": ["sleep", "600"]}
        manifest = {"metadata": {"name": "sleeper"}, "spec": {"containers": [container]}}
        requested = ClusterSpec(tmp_path / "c", runtime="process", images="never")
        async with running(requested, tmp_path / "keys") as spec:
            async with connect(spec.kubeconfig) as client:
                since = (await client.create(Pod, manifest, "default")).metadata.resource_version
                async for event in client.watch(Pod, "default", resource_version=since):
                    if event.object.status.phase == "Running":
                        break
            pods = spec.data_dir / "nodes" / "node-1" / "pods"
            assert len(list(pods.iterdir())) == 1
        assert list(pods.iterdir()) == []

    uvloop.run(scenario())


def test_a_service_crash_stops_the_cluster_and_is_reported(tmp_path: Path) -> None:
    clusters = Clusters(tmp_path)
    try:
        with pytest.raises(ClusterError, match='controller crashed: .*"no-such".*; its log: '):
            clusters(controllers="no-such", runtime="fake")
        with clusters(nodes=0) as second_cluster, second_cluster.namespace() as pyb:
            assert pyb.list("pods") == []
    finally:
        clusters.close()
