"""Errors and warnings of `up`: crash loops, and settings without effect."""

import socket
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import orjson
import pytest

from pybernetes.cluster import control, launch, plan
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.operations.start.readiness import ATTEMPTS_MAX, wait_ready


def crash_loop(listener: socket.socket) -> None:
    """Report a node agent that starts serving, but exits before its node is Ready."""
    lines = []
    for restarts in range(ATTEMPTS_MAX):
        for state, count in (("ready", restarts), ("waiting", restarts + 1)):
            agent = {"name": "node-1", "state": state, "restarts": count, "detail": "exited with 1"}
            lines.append(orjson.dumps({"processes": [agent], "nodes_ready": []}) + b"\n")
    with listener.accept()[0] as connection:
        connection.sendall(b"".join(lines))


def test_up_gives_up_on_a_process_that_crashes_after_being_ready(tmp_path: Path) -> None:
    spec = ClusterSpec(data_dir=tmp_path)
    with control.listen(spec) as listener, ThreadPoolExecutor() as threads:
        threads.submit(crash_loop, listener)
        with pytest.raises(ClusterError, match="node-1 failed to start: exited with 1"):
            wait_ready(spec, 60, 0)


def test_variables_overridden_by_cluster_flags_are_reported(tmp_path: Path) -> None:
    spec = ClusterSpec(data_dir=tmp_path)
    spec = replace(spec, ports=dict.fromkeys(plan.listeners(spec), 1))
    environ = {"PYBERNETES_NODEAGENT_HEARTBEAT_S": "1", "PYBERNETES_NODEAGENT_CONFIG": "a.yaml"}
    assert launch.overridden(spec, environ) == ["PYBERNETES_NODEAGENT_HEARTBEAT_S"]
