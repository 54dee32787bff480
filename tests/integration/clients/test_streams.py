"""Exec, logs and port-forward with Python clients, each with its own WebSocket code."""

import asyncio
import gc
from collections.abc import AsyncIterator, Iterator
from urllib.request import urlopen

import lightkube
import pytest
from kr8s.asyncio import api as connect
from kr8s.asyncio.objects import Pod
from kubernetes import client, config
from kubernetes.client.rest import ApiException
from kubernetes.stream import portforward, stream
from kubernetes_asyncio import client as aclient
from kubernetes_asyncio import config as aconfig
from kubernetes_asyncio.stream import WsApiClient

from pybernetes.testing.ports import free_port
from tests.support.local_cluster import LocalCluster

pytestmark = [
    pytest.mark.needs("root"),
    # kr8s warns about every Kubernetes version newer than itself.
    pytest.mark.filterwarnings("ignore:Kubernetes version v1.36.0 is not supported:UserWarning"),
    # The official client and kr8s leave their WebSockets to the garbage collector.
    pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning"),
]

SERVE = """
import http.server
print("ready", flush=True)
http.server.test(http.server.SimpleHTTPRequestHandler, port=8000)
"""
ECHO = "import sys; print(sys.stdin.readline().upper(), end=''); print('oops', file=sys.stderr)"
COMMAND = ["python3", "-c", ECHO]
FAILING = ["python3", "-c", "raise SystemExit(7)"]
TIMEOUT_S = 20


@pytest.fixture(scope="module")
def web_cluster(small_cluster: LocalCluster) -> Iterator[LocalCluster]:
    """A cluster with one pod that serves HTTP."""
    kubectl = small_cluster.kubectl
    image = "--image=python:3.14-slim"
    kubectl("run", "web", image, "--port=8000", "--command", "--", "python3", "-c", SERVE)
    kubectl("wait", "pod/web", "--for=condition=Ready", "--timeout=60s")
    yield small_cluster
    kubectl("delete", "pod", "web", "--grace-period=1")


@pytest.fixture
def core(web_cluster: LocalCluster) -> Iterator[client.CoreV1Api]:
    with config.new_client_from_config(config_file=str(web_cluster.kubeconfig)) as api_client:
        yield client.CoreV1Api(api_client)
        api_client.rest_client.pool_manager.clear()
    gc.collect()


@pytest.fixture
async def pod(web_cluster: LocalCluster) -> AsyncIterator[Pod]:
    api_client = await connect(kubeconfig=str(web_cluster.kubeconfig), namespace="default")
    yield await Pod.get("web", api=api_client)
    await api_client._session.aclose()
    gc.collect()


def test_official_client_execs_with_stdin(core: client.CoreV1Api) -> None:
    arguments = {"stdin": True, "stdout": True, "stderr": True, "tty": False}
    call = core.connect_get_namespaced_pod_exec
    result = stream(call, "web", "default", command=COMMAND, _preload_content=False, **arguments)
    result.write_stdin("hello\n")
    result.run_forever(timeout=TIMEOUT_S)
    assert (result.read_stdout(), result.read_stderr()) == ("HELLO\n", "oops\n")
    assert result.returncode == 0
    result.close()
    failed = stream(call, "web", "default", command=FAILING, _preload_content=False, **arguments)
    failed.run_forever(timeout=TIMEOUT_S)
    assert failed.returncode == 7
    failed.close()
    with pytest.raises(ApiException):
        stream(call, "none", "default", command=COMMAND, **arguments)


def test_the_official_client_forwards_a_port_and_reads_logs(core: client.CoreV1Api) -> None:
    call = core.connect_get_namespaced_pod_portforward
    forwarded = portforward(call, "web", "default", ports="8000")
    socket = forwarded.socket(8000)
    socket.setblocking(True)
    socket.sendall(b"GET / HTTP/1.0\r\n\r\n")
    response = b""
    while chunk := socket.recv(4096):
        response += chunk
    socket.close()
    assert response.startswith(b"HTTP/1.0 200 OK")
    assert forwarded.error(8000) is None
    assert "ready\n" in core.read_namespaced_pod_log("web", "default", limit_bytes=1000)


async def test_the_asyncio_client_execs(web_cluster: LocalCluster) -> None:
    settings = aclient.Configuration()
    await aconfig.load_kube_config(
        config_file=str(web_cluster.kubeconfig), client_configuration=settings
    )
    async with WsApiClient(settings) as api_client, asyncio.timeout(TIMEOUT_S):
        core = aclient.CoreV1Api(api_client)
        result = await core.connect_get_namespaced_pod_exec(
            "web", "default", command=["echo", "hello"], stdout=True, stderr=True, stdin=False
        )
    assert result == "hello\n"


async def test_lightkube_execs_and_reads_logs(web_cluster: LocalCluster) -> None:
    settings = lightkube.KubeConfig.from_file(web_cluster.kubeconfig)
    async with lightkube.AsyncClient(config=settings) as api_client, asyncio.timeout(TIMEOUT_S):
        result = await api_client.exec(
            "web", command=COMMAND, stdin="hello\n", stdout=True, stderr=True, timeout=TIMEOUT_S
        )
        assert (result.stdout, result.stderr, result.exit_code) == ("HELLO\n", "oops\n", 0)
        failed = await api_client.exec("web", command=FAILING, timeout=TIMEOUT_S)
        assert failed.exit_code == 7
        lines = [line async for line in api_client.log("web", tail_lines=5)]
    assert "ready\n" in lines


async def test_kr8s_execs_reads_logs_and_forwards(pod: Pod) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        result = await pod.exec(["echo", "hello"])
        assert (result.stdout, result.returncode) == (b"hello\n", 0)
        large = await pod.exec(["python3", "-c", "import os; os.write(1, bytes(1 << 20))"])
        assert large.stdout == bytes(1 << 20)  # kr8s refuses messages above 64 KiB
        assert (await pod.exec(FAILING, check=False)).returncode == 7
        assert "ready" in [line async for line in pod.logs()]
        async with pod.portforward(remote_port=8000, local_port=free_port()) as port:
            response = await asyncio.to_thread(
                urlopen, f"http://127.0.0.1:{port}/", timeout=TIMEOUT_S
            )
            with response:
                assert response.status == 200
