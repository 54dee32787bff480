"""Components report stale watches during an outage, and recover from it by themselves."""

import asyncio
import re
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.cluster.plan import processes
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import Pair
from pybernetes.operations.faults import service_faults
from tests.support.http_client import fetch
from tests.support.local_cluster import LocalCluster, failing
from tests.support.waiting import until, until_logged

pytestmark = pytest.mark.needs("kubectl")

CLIENTS = ("controller", "node-1", "proxy", "scheduler")


@pytest.fixture(params=["grpcio", "h2"])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[LocalCluster]:
    """A cluster whose certificates expire before its watches count as stale."""
    new_cluster = LocalCluster(tmp_path / "c", runtime="fake", transport=request.param)
    try:
        new_cluster.up("--certificate-lifetime=10s")
        yield new_cluster
    finally:
        new_cluster.down()


def stale_processes(cluster: LocalCluster) -> tuple[str, ...]:
    rows = cluster.processes()
    return tuple(sorted(name for name, row in rows.items() if row["state"] == "stale"))


def address_of(cluster: LocalCluster, name: str) -> str:
    return next(process.health for process in processes(cluster.spec) if process.name == name)


def get(cluster: LocalCluster, name: str, path: str) -> tuple[int, str]:
    context = ssl.create_default_context(cafile=cluster.admin.ca)
    context.load_cert_chain(cluster.admin.cert, cluster.admin.key)
    address = f"127.0.0.1:{cluster.api_port}" if name == "apiserver" else address_of(cluster, name)
    return fetch(f"https://{address}{path}", context)


def grpc_health(cluster: LocalCluster, name: str) -> str:
    async def check() -> str:
        async with dial(address_of(cluster, name), cluster.admin, pair=Pair.H2) as channel:
            stub: Any = health_pb2_grpc.HealthStub(channel)
            reply = await stub.Check(health_pb2.HealthCheckRequest(), timeout=60)
        return str(health_pb2.HealthCheckResponse.ServingStatus.Name(reply.status))

    return asyncio.run(check())


def assert_recovers(cluster: LocalCluster, names: tuple[str, ...]) -> None:
    until(lambda: stale_processes(cluster), ())
    cluster.kubectl("create", "deployment", "app", "--image=any")
    cluster.kubectl("rollout", "status", "deployment/app", "--timeout=60s")
    for name in names:
        assert grpc_health(cluster, name) == "SERVING"
        assert get(cluster, name, "/readyz") == (200, "ok")
        assert "\npybernetes_stale_watches 0.0\n" in get(cluster, name, "/metrics")[1]
        log = cluster.spec.logs / f"{name}.log"
        until_logged(log.read_text, "watches work again")
        assert "watches are stale" in log.read_text()


def test_clients_of_a_paused_api_server_are_stale(cluster: LocalCluster) -> None:
    service_faults.pause(cluster.spec, "apiserver")
    until(lambda: stale_processes(cluster), CLIENTS)

    status = failing("status", f"--data-dir={cluster.data_dir}")
    for name in CLIENTS:
        assert re.search(rf"^{name} has been stale for \d\d+ s: cannot watch \w+", status, re.M)
        assert grpc_health(cluster, name) == "NOT_SERVING"
    for name in ("controller", "proxy", "scheduler"):  # a node has the API server authorize callers
        assert "[-]watches failed" in get(cluster, name, "/readyz")[1]
        assert get(cluster, name, "/healthz") == (200, "ok")

    service_faults.thaw(cluster.spec, "apiserver")
    assert_recovers(cluster, CLIENTS)
    assert {row["restarts"] for row in cluster.processes().values()} == {0}


def test_api_server_of_a_paused_store_is_stale(cluster: LocalCluster) -> None:
    service_faults.pause(cluster.spec, "store-1")
    until(lambda: "apiserver" in stale_processes(cluster))

    reason = cluster.processes()["apiserver"]["stale"]["reason"]
    assert reason.startswith("cannot watch the store: the store cannot be reached: ")
    assert "\npybernetes_stale_watches 1.0\n" in get(cluster, "apiserver", "/metrics")[1]

    service_faults.thaw(cluster.spec, "store-1")
    assert_recovers(cluster, ("apiserver",))
