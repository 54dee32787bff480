"""A cluster behaves the same on both gRPC transports, and needs no ngh2 on grpcio."""

import json
import os
import re
import ssl
import sys
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.connect import connect
from pybernetes.cluster import plan
from pybernetes.component.rpc.transports import VARIABLE, Pair
from tests.support.http_client import fetch
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run
from tests.support.paths import ROOT

pytestmark = pytest.mark.timeout(240)

DEMO = ROOT / "examples" / "demo.py"
on_grpcio = pytest.mark.parametrize("transport_cluster", ["grpcio"], indirect=True)


@pytest.mark.parametrize("client_transport", Pair)
async def test_connect_reaches_the_cluster_from_either_transport(
    transport_cluster: LocalCluster, client_transport: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(VARIABLE, client_transport)
    async with connect(transport_cluster.kubeconfig) as client:
        assert "kube-system" in [
            item.metadata.name for item in (await client.list(Namespace)).items
        ]


@pytest.mark.core
@pytest.mark.parametrize("name", ["apiserver", "scheduler", "controller", "proxy", "node-1"])
def test_one_port_serves_health_metrics_and_grpc(
    transport_cluster: LocalCluster, name: str
) -> None:
    access = plan.grpc_access(transport_cluster.spec)
    addresses = {each.name: each.health for each in plan.processes(transport_cluster.spec)}
    address = access["address"] if name == "apiserver" else addresses[name]
    tls = ssl.create_default_context(cafile=access["ca"])
    tls.load_cert_chain(access["cert"], access["key"])
    tls.set_alpn_protocols(["h2", "http/1.1"] if transport_cluster.transport == "grpcio" else [])
    for path, expected in (("healthz", "ok"), ("metrics", "# TYPE ")):
        response = fetch(f"https://{address}/{path}", tls)
        assert response.status == 200
        assert expected in response.text
    files = (Path(access[each]).read_bytes() for each in ("ca", "key", "cert"))
    options = [("grpc.enable_http_proxy", 0)]
    with grpc.secure_channel(address, grpc.ssl_channel_credentials(*files), options) as channel:
        health = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), 60)
    assert health.status == health.SERVING


@on_grpcio
@pytest.mark.needs("kubectl")
def test_the_demo_passes_and_logs_and_exec_reach_its_pods(
    transport_cluster: LocalCluster, without_ngh2: dict[str, str]
) -> None:
    output = run(sys.executable, DEMO, transport_cluster.kubeconfig, env=without_ngh2)
    assert re.findall(r"^(\d)\. [A-Z]", output, re.MULTILINE) == list("1234567")
    assert not re.search(r"[\[{]'", output), "the output has a Python list or dictionary"
    assert "No acknowledged entry was lost" in output
    assert "The guestbook stays at" in output
    (leader,) = re.findall(r"The leader, (store-\d), gets SIGKILL", output)
    process = transport_cluster.processes()[leader]
    assert (process["state"], process["detail"]) == ("ready", "killed by SIGKILL")
    warnings = transport_cluster.kubectl("events", "--for=ingress/guestbook")
    assert "not served: ngh2 is not installed" in warnings
    assert "listening on" in transport_cluster.kubectl("logs", "guestbook-db-0")
    greet = ("python3", "-c", "print('hello')")
    assert transport_cluster.kubectl("exec", "guestbook-db-0", "--", *greet) == "hello\n"


@on_grpcio
def test_the_pytest_plugin_uses_the_cluster(
    transport_cluster: LocalCluster, without_ngh2: dict[str, str], tmp_path: Path
) -> None:
    test = tmp_path / "test_mine.py"
    test.write_text("def test_no_pods(pyb):\n    assert pyb.list('pods') == []\n")
    env = {**without_ngh2, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    flags = ("-ppybernetes.pytest.plugin", f"--pyb-kubeconfig={transport_cluster.kubeconfig}")
    assert "1 passed" in run(sys.executable, "-m", "pytest", *flags, test, env=env)


@on_grpcio
def test_transport_setting_persists_across_restarts(
    transport_cluster: LocalCluster, without_ngh2: dict[str, str]
) -> None:
    data_dir_flag = f"--data-dir={transport_cluster.data_dir}"
    assert "this cluster is running with grpcio" in failing("up", data_dir_flag, "--transport=h2")
    run(PYBERNETES, "down", data_dir_flag, env=without_ngh2)
    run(PYBERNETES, "up", data_dir_flag, env=without_ngh2)
    status = json.loads(run(PYBERNETES, "status", data_dir_flag, "--json", env=without_ngh2))
    assert status["transport"] == "grpcio"
    assert "kind: Config" in run(PYBERNETES, "token", data_dir_flag, env=without_ngh2)


def test_unknown_transport_is_rejected(tmp_path: Path) -> None:
    data_dir_flag = f"--data-dir={tmp_path / 'c'}"
    assert 'supported values: "h2", "grpcio"' in failing("up", data_dir_flag, "--transport=smoke")
    env = {**os.environ, VARIABLE: "smoke"}
    assert f"{VARIABLE}=smoke: supported values: h2, grpcio" in failing(
        "up", data_dir_flag, env=env
    )
    assert not (tmp_path / "c").exists()
