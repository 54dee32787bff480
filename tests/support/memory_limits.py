"""Clusters with and without cgroups, and pods with memory limits."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from pybernetes.engine.client import shims
from pybernetes.engine.shim.protocol import MEASURE

from .data_histories.clusters import Cluster, user_of
from .python_image import IMAGE, python_archive


@contextmanager
def cluster_of(mode: str) -> Iterator[Cluster]:
    """Yield a cluster of one node with the Python image. `mode` is root, rootless or traced."""
    with ExitStack() as stack:
        user = user_of(mode, stack)
        cluster = Cluster(user, user.home / "cluster", is_traced=mode == "traced")
        stack.callback(cluster.purge)
        cluster.up(*user.flags, "--nodes=1")
        archive = user.home / "image.tar"
        archive.write_bytes(python_archive())
        cluster.run("load", archive)
        yield cluster


def python(program: str) -> list[str]:
    return ["python3", "-ISc", program]


def container(command: list[str], limit: str = "", name: str = "main", **more: Any) -> Any:
    resources = {"requests": {"memory": "1Mi"}, "limits": {"memory": limit}} if limit else {}
    return {"name": name, "image": IMAGE, "command": command, "resources": resources, **more}


def create_pods(cluster: Cluster, specs: dict[str, Any]) -> None:
    """Create pods that are never restarted, from their specs by name."""
    defaults = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0}
    items = [
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": defaults | spec}
        for name, spec in specs.items()
    ]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    cluster.kubectl("create", "--validate=false", "-f-", stdin=manifest)


def watcher_pids(cluster: Cluster) -> list[int]:
    return [pid for pid, _ in shims(cluster.directory, MEASURE)]
