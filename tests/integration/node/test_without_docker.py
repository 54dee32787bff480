"""A machine without a Docker engine: everything works, with the process runtime."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.local_cluster import LocalCluster, run
from tests.support.requirements import require

HIDE_DOCKER = """
for socket in /run/docker.sock "$HOME/.docker/run/docker.sock"; do
    if [ -e "$socket" ]; then mount --bind /dev/null "$socket"; fi
done
exec "$@"
"""
"""Hides the Docker sockets from one command and its children."""


def without_docker(*command: str | Path) -> str:
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith("DOCKER_")
    }
    return run(
        *command, env=environment, prefix=("unshare", "--mount", "sh", "-c", HIDE_DOCKER, "sh")
    )


@pytest.fixture
def cluster(tmp_path: Path, kubectl: None) -> LocalCluster:
    require("root")
    return LocalCluster(tmp_path / "c")


def up(cluster: LocalCluster, runtime: str) -> str:
    return without_docker(*replace(cluster, runtime=runtime).up_command)


def test_auto_runtime_falls_back_to_the_process_runtime(cluster: LocalCluster) -> None:
    try:
        up(cluster, "auto")
        (node,) = cluster.kubectl_json("get", "nodes")["items"]
        assert node["status"]["nodeInfo"]["containerRuntimeVersion"].startswith("process://")
    finally:
        cluster.down(purge=True)


def test_docker_runtime_reports_the_missing_engine(cluster: LocalCluster) -> None:
    try:
        with pytest.raises(AssertionError, match="no Docker engine: DOCKER_HOST is not set"):
            up(cluster, "docker")
    finally:
        cluster.down(purge=True)
