"""A node that cannot mount keeps Secrets and memory-backed emptyDirs in a tmpfs of the host."""

import json
import os
import signal
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from tests.support.memory_limits import cluster_of, container, create_pods
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("kubectl", "busybox", "root"), pytest.mark.timeout(600)]

READ_ALL = "cat /secret/password /part /memory/copy"


def files_with(text: str, top: Path) -> list[Path]:
    files = (path for path in top.rglob("*") if path.is_file(follow_symlinks=False))
    return [path for path in files if text.encode() in path.read_bytes()]


def test_secrets_stay_off_the_disk_across_a_restart_and_go_with_the_cluster():
    password = os.urandom(8).hex()
    with cluster_of("traced") as cluster:
        node_dir = cluster.directory / "nodes/node-1"
        cluster.kubectl("create", "secret", "generic", "db", f"--from-literal=password={password}")
        mounts = [
            {"name": "secret", "mountPath": "/secret"},
            {"name": "secret", "mountPath": "/part", "subPath": "password"},
            {"name": "memory", "mountPath": "/memory"},
        ]
        volumes = [
            {"name": "secret", "secret": {"secretName": "db"}},
            {"name": "memory", "emptyDir": {"medium": "Memory"}},
        ]
        main = container(["sleep", "900"], volumeMounts=mounts)
        spec = {"containers": [main], "volumes": volumes, "restartPolicy": "Always"}
        create_pods(cluster, {"app": spec})
        cluster.kubectl("wait", "pod/app", "--for=condition=Ready", "--timeout=90s")
        cluster.shell("app", "cat /secret/password >/memory/copy")
        token = cluster.shell("app", "cat /var/run/secrets/kubernetes.io/serviceaccount/token")
        in_memory = (node_dir / "host-memory").readlink()
        assert in_memory.stat().st_mode & 0o777 == 0o700
        assert files_with(token, in_memory)
        assert files_with(password, node_dir) + files_with(token, node_dir) == []

        os.kill(run_dir.pid_of(cluster.directory / "run", "node-1"), signal.SIGKILL)
        cluster.kubectl("patch", "secret/db", "-p", json.dumps({"stringData": {"password": "new"}}))

        def read_after_a_sync() -> str:
            cluster.kubectl("annotate", "pod/app", "--overwrite", f"sync={os.urandom(4).hex()}")
            return cluster.shell("app", READ_ALL)

        until(read_after_a_sync, f"new{password}{password}", ignoring=(AssertionError,))

        cluster.run("down")
        assert not in_memory.exists()
        cluster.up()
        emptied = "cat /part; ls /memory"
        until(lambda: cluster.shell("app", emptied), "new", ignoring=(AssertionError,))
        in_memory = (node_dir / "host-memory").readlink()
    assert not in_memory.exists()
