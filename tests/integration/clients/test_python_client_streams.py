"""Exec and port-forward with the official Python client, over channel-based WebSockets."""

import gc
import hashlib
import json
import os
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest
from kubernetes import client, config
from kubernetes.client.rest import ApiException
from kubernetes.stream import portforward, stream
from kubernetes.stream.ws_client import create_websocket

from pybernetes.formats.channels import MESSAGE_BYTES_MAX, OUTCOME
from tests.support.local_cluster import LocalCluster
from tests.support.waiting import until

pytestmark = [
    pytest.mark.needs("root"),
    pytest.mark.filterwarnings("ignore::DeprecationWarning"),
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
]

TIMEOUT_S = 20
SERVER = """
import socket
server = socket.create_server(("127.0.0.1", 7000))
print("listening", flush=True)
while True:
    connection, _ = server.accept()
    with connection:
        connection.sendall(b"you said " + connection.recv(100))
"""
BYTE_COUNTER = """
import socket
server = socket.create_server(("127.0.0.1", 0))
print(server.getsockname()[1], flush=True)
connection, _ = server.accept()
print(len(connection.makefile("rb").read()), flush=True)
"""
ACKNOWLEDGING_COUNTER = """
import socket
server = socket.create_server(("127.0.0.1", 0))
print(server.getsockname()[1], flush=True)
connection, _ = server.accept()
received_bytes = 0
try:
    while data := connection.recv(100):
        received_bytes += len(data)
        connection.sendall(b".")
finally:
    print(received_bytes, flush=True)
"""


@pytest.fixture(scope="module")
def api(small_cluster: LocalCluster) -> Iterator[Any]:
    kubectl = small_cluster.kubectl
    flags = ["--image=python:3.14-slim", "--restart=Always", "--command"]
    kubectl("run", "web", *flags, "--", "python3", "-u", "-c", SERVER)
    kubectl("wait", "pod/web", "--for=condition=Ready", "--timeout=60s")
    configuration = client.Configuration()
    config.load_kube_config(str(small_cluster.kubeconfig), client_configuration=configuration)
    with client.ApiClient(configuration) as api_client:
        yield client.CoreV1Api(api_client)
    kubectl("delete", "pod", "web", "--grace-period=1")


@pytest.fixture(autouse=True)
def collect_garbage() -> Iterator[None]:
    """Garbage-collect the client's leaked sockets while their warnings are still ignored."""
    yield
    gc.collect()


def test_exec_returns_stdout_stderr_and_the_exit_code(api: Any) -> None:
    session = stream(
        api.connect_get_namespaced_pod_exec,
        "web",
        "default",
        command=["sh", "-c", "read x; echo got $x; echo bad >&2; exit 7"],
        stdin=True,
        stdout=True,
        stderr=True,
        _preload_content=False,
        _request_timeout=TIMEOUT_S,
    )
    session.write_stdin("hello\n")
    session.run_forever(timeout=TIMEOUT_S)
    assert session.read_stdout() == "got hello\n"
    assert session.read_stderr() == "bad\n"
    assert session.returncode == 7
    session.close()


def test_command_gets_all_input_of_a_client_that_has_left(api: Any) -> None:
    """Ansible's k8s_cp sends an archive and disconnects without waiting."""
    execute = partial(stream, api.connect_get_namespaced_pod_exec, "web", "default", stdout=True)
    command = ["sh", "-c", "echo on; wc -c > /dev/shm/size"]
    session = execute(command=command, stdin=True, _preload_content=False)
    until(lambda: session.readline_stdout(timeout=1), "on")  # unread output would cause a reset
    for _ in range(800):
        session.write_stdin("x" * 10_000)
    session.sock.shutdown()
    until(lambda: execute(command=["cat", "/dev/shm/size"]), "8000000\n")


def start_command(api: Any, *command: str) -> Any:
    execute = partial(stream, api.connect_get_namespaced_pod_exec, "web", "default")
    return execute(command=list(command), stdin=True, stdout=True, _preload_content=False)


def test_the_largest_message_reaches_stdin(api: Any) -> None:
    data = os.urandom(MESSAGE_BYTES_MAX - 1)  # the channel number takes a byte
    session = start_command(api, "sh", "-c", f"head -c {len(data)} | sha256sum")
    session.write_stdin(data)
    session.run_forever(timeout=TIMEOUT_S)
    assert session.read_stdout().split()[0] == hashlib.sha256(data).hexdigest()
    session.close()


def test_an_oversized_message_fails_the_exec_and_names_the_limit(api: Any) -> None:
    session = start_command(api, "wc", "-c")
    session.write_stdin(bytes(MESSAGE_BYTES_MAX))
    session.run_forever(timeout=TIMEOUT_S)
    status = json.loads(session.read_channel(OUTCOME))
    assert status["status"] == "Failure"
    assert status["message"].endswith("exceeds the limit of 33554432 bytes")
    session.close()


def test_exec_with_preloaded_content_returns_the_whole_output(api: Any) -> None:
    output = stream(
        api.connect_post_namespaced_pod_exec,
        "web",
        "default",
        command=["echo", "hello"],
        stdout=True,
        stderr=True,
        _request_timeout=TIMEOUT_S,
    )
    assert output == "hello\n"


def test_port_forward_reaches_a_localhost_only_port(api: Any) -> None:
    forward = portforward(
        api.connect_get_namespaced_pod_portforward, "web", "default", ports="7000"
    )
    local = forward.socket(7000)
    local.settimeout(TIMEOUT_S)
    local.sendall(b"something")
    assert local.recv(100) == b"you said something"
    local.close()
    assert forward.error(7000) is None
    forward.websocket.shutdown()


def test_port_forward_to_a_closed_port_reports_an_error(api: Any) -> None:
    forward = portforward(api.connect_get_namespaced_pod_portforward, "web", "default", ports="9")
    local = forward.socket(9)
    local.settimeout(TIMEOUT_S)
    local.recv(1)
    assert "error forwarding port 9 to pod web" in forward.error(9)
    local.close()
    forward.websocket.shutdown()


def open_channels(api: Any, *ports: str) -> Any:
    """Open a port-forward's websocket, which the JavaScript client writes to without chunking."""
    configuration = api.api_client.configuration
    server = configuration.host.replace("https:", "wss:")
    url = f"{server}/api/v1/namespaces/default/pods/web/portforward?ports={','.join(ports)}"
    socket = create_websocket(configuration, url)
    socket.settimeout(TIMEOUT_S)
    for _ in range(2 * len(ports)):  # each channel starts with its port
        socket.recv()
    return socket


def last_line_of(command: Any) -> str:
    """Wait for a command's end. `readline_stdout` misses a line that arrives with the close."""
    command.run_forever(timeout=TIMEOUT_S)
    return command.read_all().splitlines()[-1]


@pytest.mark.parametrize("writes", [[8_000_000], [10_000] * 800], ids=["large", "small"])
def test_port_gets_all_input_of_a_client_that_has_left(api: Any, writes: list[int]) -> None:
    counter = start_command(api, "python3", "-c", BYTE_COUNTER)
    socket = open_channels(api, counter.readline_stdout(timeout=TIMEOUT_S))
    for size in writes:
        socket.send_binary(b"\0" + bytes(size))
    socket.close()
    assert last_line_of(counter) == "8000000"
    counter.close()


def test_port_that_responds_gets_all_input_of_a_client_that_has_left(api: Any) -> None:
    counter = start_command(api, "python3", "-c", ACKNOWLEDGING_COUNTER)
    socket = open_channels(api, counter.readline_stdout(timeout=TIMEOUT_S))
    socket.send_binary(b"\0" + bytes(2_000_000))
    socket.close(timeout=TIMEOUT_S)
    assert last_line_of(counter) == "2000000"
    counter.close()


def test_input_for_a_closed_port_does_not_block_the_other_ports(api: Any) -> None:
    socket = open_channels(api, "9", "7000")
    assert socket.recv().startswith(b"\1error forwarding port 9")
    for _ in range(100):
        socket.send_binary(b"\0nobody reads this")
    socket.send_binary(b"\2hello")
    assert socket.recv() == b"\2you said hello"
    socket.close()


def test_an_oversized_message_fails_the_port_forward_and_names_the_limit(api: Any) -> None:
    counter = start_command(api, "python3", "-c", BYTE_COUNTER)
    socket = open_channels(api, counter.readline_stdout(timeout=TIMEOUT_S))
    socket.send_binary(b"\0" + bytes(MESSAGE_BYTES_MAX))
    assert socket.recv().startswith(b"\1a WebSocket message of 33554433 bytes exceeds the limit")
    socket.close()
    counter.close()


def test_port_forward_without_a_port_is_a_bad_request(api: Any) -> None:
    with pytest.raises(ApiException, match="400 Bad Request"):
        stream(api.connect_get_namespaced_pod_portforward, "web", "default")
