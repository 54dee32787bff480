"""A restarted proxy is ready only once it serves the Ingresses and Gateways."""

import socket
from pathlib import Path
from urllib.parse import urlsplit

import orjson
import pytest

from pybernetes.cluster import control
from pybernetes.operations.faults import service_faults
from pybernetes.operations.inspection import status
from tests.support.local_cluster import LocalCluster, running
from tests.support.routes import gateway_crd, gateway_object, ingress
from tests.support.waiting import until


def wait_for_new_proxy(cluster: LocalCluster, old_pid: int) -> None:
    for report in control.statuses(cluster.spec, timeout_s=120):
        (proxy,) = [row for row in report["processes"] if row["name"] == "proxy"]
        if proxy["state"] == "ready" and proxy["pid"] != old_pid:
            return


def apply(cluster: LocalCluster, *objects: object) -> None:
    items = orjson.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    cluster.kubectl("apply", "-f", "-", stdin=items.decode())


@pytest.mark.needs("kubectl")
def test_ports_listen_as_soon_as_the_proxy_is_ready(tmp_path: Path) -> None:
    listeners = [{"name": "http", "port": 8000, "protocol": "HTTP"}]
    gateway = gateway_object(
        "Gateway", "main", "v1", gatewayClassName="pybernetes", listeners=listeners
    )
    with running(LocalCluster(tmp_path / "c", runtime="fake")) as cluster:
        apply(cluster, *(gateway_crd(kind, "v1") for kind in ("Gateway", "GatewayClass")))
        cluster.kubectl("wait", "crd", "--all", "--for=condition=Established")
        apply(cluster, gateway, ingress("shop", "shop.localhost"))
        until(lambda: len(status.urls(cluster.spec)), 2)
        cluster.settle()
        urls = [urlsplit(addresses[0]) for addresses in status.urls(cluster.spec).values()]
        for _ in range(3):
            wait_for_new_proxy(cluster, old_pid=service_faults.kill(cluster.spec, "proxy"))
            for url in urls:
                socket.create_connection(("127.0.0.1", url.port or 80)).close()
        assert "not loaded yet" not in (cluster.spec.logs / "proxy.log").read_text()
