"""The proxy subresource with upgrades, TLS backends and misbehaving backends."""

import json
import socket
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection, IncompleteRead

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from pybernetes.testing.ports import free_port
from tests.support.local_cluster import LocalCluster
from tests.support.python_image import IMAGE

pytestmark = [
    pytest.mark.needs("root"),
]

TIMEOUT_S = 20.0
PATH = "/api/v1/namespaces/default/pods"
PROGRAM = """
import os, socket, ssl, threading
open("/tmp/pem", "w").write(os.environ["PEM"])
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/tmp/pem")
def head_of(connection):
    head = b""
    while not head.endswith(b"\\r\\n\\r\\n"):
        head += connection.recv(1)
        if head == b"\\x16":  # TLS
            return b"GET /noise"
    return head
def serve(connection, secure):
    if secure:
        connection = context.wrap_socket(connection, server_side=True)
    head = head_of(connection)
    path = head.split()[1]
    if path == b"/shout":
        connection.sendall(b"HTTP/1.1 101 Switching Protocols\\r\\nConnection: Upgrade\\r\\n"
                           b"Upgrade: shout\\r\\nX-Mine: 1\\r\\n\\r\\nWELCOME")
        while data := connection.recv(100):
            connection.sendall(data.upper())
    elif path == b"/cut":
        connection.sendall(b"HTTP/1.1 200 OK\\r\\nContent-Length: 100\\r\\n\\r\\nonly this")
    elif path == b"/noise":
        connection.sendall(b"this is not HTTP\\r\\n\\r\\n")
    elif path != b"/silence":
        body = b"secure" if secure else b"plain"
        connection.sendall(b"HTTP/1.0 200 OK\\r\\nX-Mine: 1\\r\\n\\r\\n" + body)
    connection.close()
def listen(port, secure):
    server = socket.create_server(("", port))
    while True:
        connection, _ = server.accept()
        threading.Thread(target=serve, args=(connection, secure), daemon=True).start()
threading.Thread(target=listen, args=(8443, True), daemon=True).start()
listen(8000, False)
"""


def self_signed() -> str:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "nobody")])
    now = datetime.now(UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=1))
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    return (private + certificate.public_bytes(serialization.Encoding.PEM)).decode()


@pytest.fixture(scope="module")
def port(small_cluster: LocalCluster) -> Iterator[int]:
    """The port of a `kubectl proxy` for a cluster with one pod."""
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["python3", "-c", PROGRAM],
        "env": [{"name": "PEM", "value": self_signed()}],
        "ports": [{"containerPort": 8000}],
        "readinessProbe": {"tcpSocket": {"port": 8443}, "periodSeconds": 1},
    }
    tree = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web"},
        "spec": {"containers": [container]},
    }
    small_cluster.kubectl("apply", "-f", "-", stdin=json.dumps(tree))
    small_cluster.kubectl("wait", "pod/web", "--for=condition=Ready", "--timeout=60s")
    with small_cluster.watch("proxy", "--port=0") as proxy:
        (banner,) = proxy.read_until(lambda line: "Starting to serve" in line)
        yield int(banner.rpartition(":")[2])
    small_cluster.kubectl("delete", "pod", "web", "--grace-period=1")


def get(port: int, path: str) -> tuple[int, bytes]:
    return fetch(port, f"{PATH}/{path}")


def fetch(port: int, path: str) -> tuple[int, bytes]:
    connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def test_connection_upgrade_is_proxied(port: int) -> None:
    with socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S) as peer:
        head = f"GET {PATH}/web/proxy/shout HTTP/1.1\r\nHost: 127.0.0.1\r\n"
        peer.sendall(f"{head}Connection: Upgrade\r\nUpgrade: shout\r\n\r\n".encode())
        received = b""
        while not received.endswith(b"WELCOME"):
            received += peer.recv(1000)
        assert received.startswith(b"HTTP/1.1 101 ")
        assert b"X-Mine: 1\r\n" in received
        for word in (b"hello", b"again"):
            peer.sendall(word)
            assert peer.recv(100) == word.upper()


def test_https_scheme_prefix_proxies_to_a_tls_backend(port: int) -> None:
    assert get(port, "https:web:8443/proxy/") == (200, b"secure")
    assert get(port, "web/proxy/") == (200, b"plain")
    status, body = get(port, "https:web:8000/proxy/")
    assert status == 503
    assert b"error trying to reach service" in body


def test_node_proxy_with_a_port_reaches_other_node_services(
    port: int, small_cluster: LocalCluster
) -> None:
    node_port = free_port()
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["python3", "-m", "http.server", str(node_port)],
        "readinessProbe": {"tcpSocket": {"port": node_port}, "periodSeconds": 1},
    }
    spec = {"hostNetwork": True, "terminationGracePeriodSeconds": 0, "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "on-node"}, "spec": spec}
    small_cluster.kubectl("apply", "-f", "-", stdin=json.dumps(pod))
    small_cluster.kubectl("wait", "pod/on-node", "--for=condition=Ready", "--timeout=60s")
    status, body = fetch(port, f"/api/v1/nodes/node-1:{node_port}/proxy/")
    small_cluster.kubectl("delete", "pod/on-node")
    assert (status, b"Directory listing" in body) == (200, True)


def test_node_proxy_without_a_port_serves_the_kubelet_api(port: int) -> None:
    node = "/api/v1/nodes/node-1/proxy"
    assert fetch(port, f"{node}/healthz") == (200, b"ok")
    status, body = fetch(port, f"{node}/stats/summary")
    assert status == 200
    summary = json.loads(body)
    assert summary["node"]["memory"]["workingSetBytes"] > 0
    # Other test files share this cluster, and their pods may still be terminating.
    assert ("default", "web") in {
        (p["podRef"]["namespace"], p["podRef"]["name"]) for p in summary["pods"]
    }


@pytest.mark.parametrize(("path", "message"), [("noise", b"malformed"), ("silence", b"EOF")])
def test_malformed_or_empty_backend_response_returns_503(
    port: int, path: str, message: bytes
) -> None:
    status, body = get(port, f"web/proxy/{path}")
    assert status == 503
    assert message in body


def test_truncated_backend_response_aborts_the_client_response(port: int) -> None:
    with pytest.raises((IncompleteRead, OSError)):
        get(port, "web/proxy/cut")
