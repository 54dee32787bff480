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
WITHIN_S = 20


@pytest.fixture(scope="module")
def served(small_cluster: LocalCluster) -> Iterator[LocalCluster]:
    """A cluster with one pod that serves HTTP."""
    kubectl = small_cluster.kubectl
    image = "--image=python:3.11-slim"
    kubectl("run", "web", image, "--port=8000", "--command", "--", "python3", "-c", SERVE)
    kubectl("wait", "pod/web", "--for=condition=Ready", "--timeout=60s")
    yield small_cluster
    kubectl("delete", "pod", "web", "--grace-period=1")


@pytest.fixture
def core(served: LocalCluster) -> "Iterator[client.CoreV1Api]":
    with config.new_client_from_config(config_file=str(served.kubeconfig)) as made:
        yield client.CoreV1Api(made)
        made.rest_client.pool_manager.clear()
    gc.collect()


@pytest.fixture
async def pod(served: LocalCluster) -> AsyncIterator[Pod]:
    made = await connect(kubeconfig=str(served.kubeconfig), namespace="default")
    yield await Pod.get("web", api=made)
    await made._session.aclose()
    gc.collect()


def test_the_official_client_talks_to_a_command(core: "client.CoreV1Api") -> None:
    arguments = {"stdin": True, "stdout": True, "stderr": True, "tty": False}
    call = core.connect_get_namespaced_pod_exec
    said = stream(call, "web", "default", command=COMMAND, _preload_content=False, **arguments)
    said.write_stdin("hello\n")
    said.run_forever(timeout=WITHIN_S)
    assert (said.read_stdout(), said.read_stderr()) == ("HELLO\n", "oops\n")
    assert said.returncode == 0
    said.close()
    failed = stream(call, "web", "default", command=FAILING, _preload_content=False, **arguments)
    failed.run_forever(timeout=WITHIN_S)
    assert failed.returncode == 7
    failed.close()
    with pytest.raises(ApiException):
        stream(call, "none", "default", command=COMMAND, **arguments)


def test_the_official_client_forwards_a_port_and_reads_logs(core: "client.CoreV1Api") -> None:
    call = core.connect_get_namespaced_pod_portforward
    forwarded = portforward(call, "web", "default", ports="8000")
    socket = forwarded.socket(8000)
    socket.setblocking(True)
    socket.sendall(b"GET / HTTP/1.0\r\n\r\n")
    answer = b""
    while piece := socket.recv(4096):
        answer += piece
    socket.close()
    assert answer.startswith(b"HTTP/1.0 200 OK")
    assert forwarded.error(8000) is None
    assert "ready\n" in core.read_namespaced_pod_log("web", "default", limit_bytes=1000)


async def test_the_asyncio_client_execs(served: LocalCluster) -> None:
    settings = aclient.Configuration()
    await aconfig.load_kube_config(
        config_file=str(served.kubeconfig), client_configuration=settings
    )
    async with WsApiClient(settings) as made, asyncio.timeout(WITHIN_S):
        core = aclient.CoreV1Api(made)
        said = await core.connect_get_namespaced_pod_exec(
            "web", "default", command=["echo", "hello"], stdout=True, stderr=True, stdin=False
        )
    assert said == "hello\n"


async def test_lightkube_execs_and_reads_logs(served: LocalCluster) -> None:
    settings = lightkube.KubeConfig.from_file(served.kubeconfig)
    async with lightkube.AsyncClient(config=settings) as made, asyncio.timeout(WITHIN_S):
        said = await made.exec(
            "web", command=COMMAND, stdin="hello\n", stdout=True, stderr=True, timeout=WITHIN_S
        )
        assert (said.stdout, said.stderr, said.exit_code) == ("HELLO\n", "oops\n", 0)
        failed = await made.exec("web", command=FAILING, timeout=WITHIN_S)
        assert failed.exit_code == 7
        lines = [line async for line in made.log("web", tail_lines=5)]
    assert "ready\n" in lines


async def test_kr8s_execs_reads_logs_and_forwards(pod: Pod) -> None:
    async with asyncio.timeout(WITHIN_S):
        said = await pod.exec(["echo", "hello"])
        assert (said.stdout, said.returncode) == (b"hello\n", 0)
        large = await pod.exec(["python3", "-c", "import os; os.write(1, bytes(1 << 20))"])
        assert large.stdout == bytes(1 << 20)  # kr8s refuses messages above 64 KiB
        assert (await pod.exec(FAILING, check=False)).returncode == 7
        assert "ready" in [line async for line in pod.logs()]
        async with pod.portforward(remote_port=8000, local_port=free_port()) as port:
            found = await asyncio.to_thread(urlopen, f"http://127.0.0.1:{port}/", timeout=WITHIN_S)
            with found:
                assert found.status == 200
