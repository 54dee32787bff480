"""Idle unauthenticated connections do not block other clients, even with a low fd limit."""

import resource
import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.local_cluster import LocalCluster, run
from tests.support.waiting import until_logged

pytestmark = pytest.mark.needs("kubectl")

SOFT_LIMIT = 256
HARD_LIMIT = 512
IDLE = 600


def test_every_listener_closes_idle_connections_and_logs_it(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c")
    limits = f'ulimit -Sn {SOFT_LIMIT} && ulimit -Hn {HARD_LIMIT} && exec "$@"'
    with ExitStack() as stack:
        stack.callback(cluster.down)
        run("sh", "-c", limits, "-", *cluster.up_command)
        spec = cluster.spec
        processes = cluster.processes()
        listeners = [("127.0.0.1", spec.api_port)] + [
            (spec.node_ip(1) if name == "node-1" else "127.0.0.1", port)
            for name, port in spec.ports.items()
        ]
        for address in listeners:
            with ExitStack() as flood:
                idle = [flood.enter_context(socket.create_connection(address)) for _ in range(IDLE)]
                idle[-HARD_LIMIT // 4 - 1].settimeout(60)
                assert idle[-HARD_LIMIT // 4 - 1].recv(1) == b""
                if address == listeners[0]:
                    assert "node-1" in cluster.kubectl("get", "nodes")
        assert {name: info["pid"] for name, info in cluster.processes().items()} == {
            name: info["pid"] for name, info in processes.items()
        }
        for name, process in processes.items():
            assert resource.prlimit(process["pid"], resource.RLIMIT_NOFILE)[0] == HARD_LIMIT
            log = spec.logs / f"{name}.log"
            until_logged(log.read_text, "too many unauthenticated connections")
            assert "Too many open files" not in log.read_text(), name
