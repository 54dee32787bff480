"""The kubelet API of a node, called as monitoring systems and other API servers call it."""

import json
import socket
import ssl
from collections.abc import Iterator
from http.client import HTTPSConnection
from typing import Any

import pytest
import websocket

from pybernetes.formats import channels
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport.spdy.connection import Connection, DataReceived
from tests.support.local_cluster import LocalCluster

WITHIN_S = 20.0
POD = "default/asked"
RBAC = """
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: scraper}
rules:
- {apiGroups: [""], resources: [nodes/metrics, nodes/stats], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: scraper}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: scraper}
subjects: [{kind: ServiceAccount, name: scraper, namespace: default}]
"""

SERVER = """import socket
server = socket.create_server(('', 8000))
print('started')
while True:
    peer, _ = server.accept()
    peer.sendall(peer.recv(100).upper())
    peer.close()
"""
WORKLOAD = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: asked}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: asked}
spec:
  volumes: [{name: kept, persistentVolumeClaim: {claimName: asked}}]
  containers:
  - name: asked
    image: python:3.14-slim
    command: [python3, -u, -c, "SERVER"]
    readinessProbe: {exec: {command: ["true"]}, periodSeconds: 1}
    volumeMounts: [{name: kept, mountPath: /kept}]
  - {name: echo, image: shell:1, command: [cat], stdin: true}
"""


@dataclass(frozen=True, slots=True)
class Node:
    """A client for the kubelet API of one node."""

    cluster: LocalCluster
    host: str
    port: int

    def context(self, *, with_client_cert: bool) -> ssl.SSLContext:
        """Return a TLS context that trusts the cluster CA, optionally with the admin client
        certificate.
        """
        pki = self.cluster.spec.pki
        context = ssl.create_default_context(cafile=str(pki / "ca.crt"))
        if with_client_cert:
            context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        return context

    def request(self, path: str, method: str = "GET", token: str | None = None) -> tuple[int, str]:
        """Send a request as admin, with a bearer token, or anonymously if `token` is ""."""
        context = self.context(with_client_cert=token is None)
        connection = HTTPSConnection(self.host, self.port, timeout=WITHIN_S, context=context)
        try:
            connection.request(method, path, headers=bearer_header(token) if token else {})
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def token(self, account: str) -> str:
        """Create a token for a ServiceAccount."""
        return self.cluster.kubectl("create", "token", account).strip()


def bearer_header(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


@pytest.fixture(scope="module")
def node(small_cluster: LocalCluster) -> Iterator[Node]:
    kubectl = small_cluster.kubectl
    kubectl("create", "-f", "-", stdin=WORKLOAD.replace('"SERVER"', json.dumps(SERVER)))
    for account in ("scraper", "stranger"):
        kubectl("create", "serviceaccount", account)
    kubectl("create", "-f", "-", stdin=RBAC)
    kubectl("wait", "pod/asked", "--for=condition=Ready", "--timeout=60s")
    status = small_cluster.kubectl_json("get", "node", "node-1")["status"]
    [host] = [each["address"] for each in status["addresses"] if each["type"] == "InternalIP"]
    yield Node(small_cluster, host, status["daemonEndpoints"]["kubeletEndpoint"]["Port"])
    kubectl(
        "delete",
        "pod/asked",
        "pvc/asked",
        "serviceaccount/scraper",
        "serviceaccount/stranger",
        "--now",
    )
    kubectl("delete", "clusterrole/scraper", "clusterrolebinding/scraper")


@pytest.mark.core
def test_requests_are_authenticated_and_authorized(node: Node) -> None:
    assert node.request("/healthz", token="") == (401, "Unauthorized")
    assert node.request("/no/such/path", token="nobody's") == (401, "Unauthorized")
    template = "user=system:serviceaccount:default:{}, verb={}, resource=nodes, subresource(s)=[{}]"
    stranger = node.token("stranger")
    scraper = node.token("scraper")
    denial = template.format("stranger", "get", "metrics")
    assert node.request("/metrics/resource", token=stranger) == (403, f"Forbidden ({denial})\n")
    assert node.request("/metrics/resource", token=scraper)[0] == 200
    assert node.request("/stats/summary", token=scraper)[0] == 200
    denial = template.format("scraper", "get", "pods proxy")
    assert node.request("/pods", token=scraper) == (403, f"Forbidden ({denial})\n")
    denial = template.format("scraper", "create", "proxy")
    path = f"/run/{POD}/asked?cmd=id"
    assert node.request(path, "POST", scraper) == (403, f"Forbidden ({denial})\n")


def test_healthz_and_configz_are_served(node: Node) -> None:
    assert node.request("/healthz") == (200, "ok")
    assert node.request("/healthz/syncloop") == (200, "ok")
    checks = "[+]ping ok\n[+]log ok\n[+]syncloop ok\nhealthz check passed\n"
    assert node.request("/healthz?verbose") == (200, checks)
    body = json.loads(node.request("/configz")[1])["kubeletconfig"]
    assert (body["kind"], body["port"], body["maxPods"]) == ("KubeletConfiguration", node.port, 110)


def test_pod_lists_and_resource_usage_are_served(node: Node) -> None:
    uid = node.cluster.kubectl_json("get", "pod", "asked")["metadata"]["uid"]
    for path in ("/pods", "/runningpods/"):
        body = json.loads(node.request(path)[1])
        assert (body["kind"], body["apiVersion"]) == ("PodList", "v1")
        assert uid in [pod["metadata"]["uid"] for pod in body["items"]]
    summary = json.loads(node.request("/stats/summary")[1])
    [pod] = [pod for pod in summary["pods"] if pod["podRef"]["uid"] == uid]
    assert pod["podRef"] == {"name": "asked", "namespace": "default", "uid": uid}
    assert [each["name"] for each in pod["containers"]] == ["asked", "echo"]
    for stats in (summary["node"], pod, pod["containers"][0]):
        assert stats["cpu"]["usageCoreNanoSeconds"] > 0
        assert stats["memory"]["workingSetBytes"] > 0
    metrics = node.request("/metrics/resource")[1]
    selector = '{container="asked",namespace="default",pod="asked"}'
    assert f"container_cpu_usage_seconds_total{selector} " in metrics
    assert f"container_start_time_seconds{selector} " in metrics


def test_run_and_container_logs_work_without_the_api_server(node: Node) -> None:
    assert node.request(f"/containerLogs/{POD}/asked") == (200, "started\n")
    assert node.request(f"/containerLogs/{POD}/asked?tailLines=0") == (200, "")
    assert node.request(f"/containerLogs/{POD}/b") == (
        404,
        'container "b" not found in pod "asked"',
    )
    assert node.request(f"/containerLogs/{POD}/asked?tailLines=-1")[0] == 422
    assert node.request(f"/run/{POD}/asked?cmd=echo+hello+you", "POST") == (200, "hello you\n")
    failed = "command 'cat /nowhere' exited with 1: cat"
    status, body = node.request(f"/run/{POD}/asked?cmd=cat+/nowhere", "POST")
    assert (status, body[: len(failed)]) == (500, failed)
    assert node.request("/run/default/other/asked?cmd=id", "POST") == (404, "pod does not exist")


def test_unsupported_requests_get_descriptive_errors(node: Node) -> None:
    reason = "the container runtime of this node does not support checkpoints"
    denial = f"checkpointing of {POD}/asked failed ({reason})"
    assert node.request(f"/checkpoint/{POD}/asked", "POST") == (500, denial)
    assert node.request("/debug/pprof/heap") == (405, "profiling endpoint is disabled.\n")
    assert node.request("/pods", "DELETE") == (405, "405: Method Not Allowed")
    assert node.request("/nothing") == (404, "404: Page Not Found")
    message = "you must specify at least 1 of stdin, stdout, stderr"
    assert node.request(f"/exec/{POD}/asked?command=id") == (400, message)
    assert node.request(f"/exec/{POD}/asked?command=id&output=1") == (
        400,
        "Upgrade request required",
    )


def over_websocket(node: Node, path: str, protocol: str, stdin: bytes) -> list[bytes]:
    """Send stdin over a WebSocket and return the messages up to the first with a payload."""
    context = node.context(with_client_cert=True)
    options: dict[str, Any] = {"subprotocols": [protocol], "sslopt": {"context": context}}
    connection = websocket.create_connection(
        f"wss://{node.host}:{node.port}{path}", timeout=WITHIN_S, **options
    )
    try:
        assert connection.getsubprotocol() == protocol
        connection.send_binary(bytes((channels.STDIN,)) + stdin)
        messages = [connection.recv()]
        while len(messages[-1]) == 1:
            messages.append(connection.recv())
        if "/exec/" in path:
            messages.append(connection.recv())
        return messages
    finally:
        connection.close()


@pytest.mark.parametrize("protocol", [channels.V5, channels.V4])
def test_exec_and_attach_work_over_websockets(node: Node, protocol: str) -> None:
    path = f"/exec/{POD}/echo?command=head&command=-n1&input=1&output=1"
    *_, stdout, outcome = over_websocket(node, path, protocol, b"hello\n")
    assert stdout == b"\1hello\n"
    assert (outcome[0], json.loads(outcome[1:])["status"]) == (channels.OUTCOME, "Success")
    path = f"/attach/{POD}/echo?input=1&output=1"
    assert over_websocket(node, path, protocol, b"again\n")[-1] == b"\1again\n"


def over_spdy(
    node: Node, path: str, protocol: str, stream_headers: list[dict[str, str]], data: bytes = b""
) -> list[bytes]:
    """Open SPDY streams, send `data` on the last and half-close it, and return each stream's
    output.
    """
    head = f"POST {path} HTTP/1.1\r\nHost: node\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n"
    head += f"X-Stream-Protocol-Version: {protocol}\r\n\r\n"
    tcp_socket = socket.create_connection((node.host, node.port), timeout=WITHIN_S)
    context = node.context(with_client_cert=True)
    with context.wrap_socket(tcp_socket, server_hostname=node.host) as peer:
        peer.sendall(head.encode())
        response = b""
        while not response.endswith(b"\r\n\r\n"):
            response += peer.recv(1)
        assert response.startswith(b"HTTP/1.1 101 ")
        client = Connection(is_server=False)
        received = {client.open(headers): b"" for headers in stream_headers}
        if data:
            client.send(list(received)[-1], data, ends=True)
        peer.sendall(client.take())
        pending = set(received)
        while pending:
            for event in client.receive(peer.recv(10_000)):
                if isinstance(event, DataReceived):
                    received[event.stream] += event.data
                    pending -= {event.stream} if event.ends else set()
        return list(received.values())


def test_exec_and_port_forward_work_over_spdy(node: Node) -> None:
    kinds = [{"streamtype": kind} for kind in ("error", "stdout")]
    path = f"/exec/{POD}/asked?command=echo&command=hello&output=1"
    error, stdout = over_spdy(node, path, "v4.channel.k8s.io", kinds)
    assert (json.loads(error)["status"], stdout) == ("Success", b"hello\n")
    pair = {"port": "8000", "requestid": "0"}
    streams = [{"streamtype": kind, **pair} for kind in ("error", "data")]
    received = over_spdy(node, f"/portForward/{POD}", "portforward.k8s.io", streams, b"hello")
    assert received == [b"", b"HELLO"]


def test_api_server_proxies_to_the_kubelet_api(node: Node) -> None:
    raw = ("get", "--raw", "/api/v1/nodes/node-1")
    assert node.cluster.kubectl(raw[0], raw[1], f"{raw[2]}/proxy/healthz") == "ok"
    summary = node.cluster.kubectl(raw[0], raw[1], f"{raw[2]}:{node.port}/proxy/stats/summary")
    assert json.loads(summary)["node"]["nodeName"] == "node-1"
    metrics = node.cluster.kubectl(raw[0], raw[1], f"{raw[2]}/proxy/metrics")
    assert 'kubelet_http_requests_total{long_running="false",method="GET",path="pods"' in metrics


def test_standard_kubelet_and_cadvisor_metrics_are_exported(node: Node) -> None:
    cadvisor = node.request("/metrics/cadvisor")[1]
    uid = node.cluster.kubectl_json("get", "pod", "asked")["metadata"]["uid"]
    labels = f'id="/kubepods/besteffort/pod{uid}/'
    for name in ("cpu_usage_seconds_total", "memory_working_set_bytes", "start_time_seconds"):
        [line] = [
            line
            for line in cadvisor.splitlines()
            if line.startswith(f'container_{name}{{container="asked"') and labels in line
        ]
        assert 'image="docker.io/library/python:3.14-slim"' in line
        assert float(line.split()[-1]) > 0
    assert 'container_memory_working_set_bytes{container="",id="/"' in cadvisor
    assert "\nmachine_memory_bytes " in cadvisor

    kubelet_metrics = node.request("/metrics")[1]
    assert '\nkubelet_node_name{node="node-1"} 1.0\n' in kubelet_metrics
    assert 'kubelet_runtime_operations_total{operation_type="run_podsandbox"}' in kubelet_metrics
    assert 'kubelet_pod_worker_duration_seconds_count{operation_type="sync"}' in kubelet_metrics
    assert "\nkubelet_pod_start_duration_seconds_count " in kubelet_metrics
    assert "\nprocess_resident_memory_bytes " in kubelet_metrics
    pvc_labels = '{namespace="default",persistentvolumeclaim="asked"}'
    assert f"\nkubelet_volume_stats_available_bytes{pvc_labels} " in kubelet_metrics
    probes = node.request("/metrics/probes")[1]
    selector = 'container="asked",namespace="default",pod="asked"'
    series = f'prober_probe_total{{{selector},pod_uid="{uid}",probe_type="Readiness"'
    assert f'{series},result="successful"}} ' in probes
