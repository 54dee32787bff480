"""Logs, exec, attach and port-forward over the typed gRPC API, on both transports."""

import queue
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster import plan
from pybernetes.component.tls import TlsFiles
from tests.support.local_cluster import LocalCluster
from tests.support.typed_client import TypedClient, rpc_error, secure_channel

pytestmark = pytest.mark.timeout(240)

POD = {"namespace": "default", "name": "grpc-streams"}
PORT = 18_080
PROGRAM = f"""
import socket, sys, threading
def echo():
    while True:
        client, _ = server.accept()
        client.sendall(client.makefile("rb").read().upper())
        client.close()
server = socket.create_server(("127.0.0.1", {PORT}))
threading.Thread(target=echo, daemon=True).start()
sys.stdout.buffer.write(b"gr\\xc3\\xbcn \\xff\\n")
sys.stdout.flush()
for line in sys.stdin:
    print("got", line.strip(), file=sys.stderr, flush=True)
"""


@pytest.fixture
def admin(transport_cluster: LocalCluster) -> Iterator[TypedClient]:
    """A client of a cluster in which POD runs and has written its first line."""
    access = plan.grpc_access(transport_cluster.spec)
    files = TlsFiles(*(Path(access[each]) for each in ("ca", "cert", "key")))
    container = {"name": "c", "image": "python:3.14-slim", "command": ["python3", "-c", PROGRAM]}
    spec = {"containers": [container | {"stdin": True}], "terminationGracePeriodSeconds": 0}
    with secure_channel(access["address"], files) as channel:
        client = TypedClient(channel)
        client("core.v1.Pods/Apply", {"metadata": POD, "spec": spec}, field_manager="test")
        events = client("core.v1.Pods/Watch", POD)
        next(each for each in events if each.object.status.phase == "Running")
        log = client("core.v1.Pods/Logs", {**POD, "follow": True})
        next(log)
        log.cancel()
        events.cancel()
        yield client
        client("core.v1.Pods/Delete", POD)


def output(responses: Any) -> tuple[bytes, bytes, int]:
    *data, last = responses
    assert last.WhichOneof("output") == "exitCode"
    return b"".join(e.stdout for e in data), b"".join(e.stderr for e in data), last.exitCode


def test_streams_carry_data_in_both_directions(admin: TypedClient) -> None:
    assert "".join(each.text for each in admin("core.v1.Pods/Logs", POD)) == "grün \ufffd\n"
    exact = admin("core.v1.Pods/Logs", {**POD, "binary": True})
    assert b"".join(each.data for each in exact) == b"gr\xc3\xbcn \xff\n"
    assert list(admin("core.v1.Pods/Logs", {**POD, "tailLines": 0})) == []

    def run(script: str, *inputs: Any, **flags: bool) -> tuple[bytes, bytes, int]:
        start = {**POD, "command": ["sh", "-c", script], **flags}
        return output(admin("core.v1.Pods/Exec", [{"start": start}, *inputs]))

    assert run("echo out; echo err >&2; exit 3") == (b"out\n", b"err\n", 3)
    large = bytes(range(256)) * 4096
    assert run("cat", *[{"stdin": large}] * 4, stdin=True) == (large * 4, b"", 0)
    size = {"resize": {"width": 101, "height": 33}}
    resized = 'until [ "$(stty size)" = "33 101" ]; do sleep 0.01; done; stty size'
    assert run(resized, size, tty=True) == (b"33 101\r\n", b"", 0)

    inputs: queue.Queue[Any] = queue.Queue()
    inputs.put({"start": {**POD, "stdin": True}})
    attached = admin("core.v1.Pods/Attach", iter(inputs.get, None))
    attached.initial_metadata()
    inputs.put({"stdin": b"hello\n"})
    stderr = b""
    while b"got hello\n" not in stderr:
        stderr += next(attached).stderr
    attached.cancel()
    inputs.put(None)

    requests = [{"start": {**POD, "port": PORT}}, *[{"data": large}] * 4]
    echoed = b"".join(each.data for each in admin("core.v1.Pods/PortForward", requests))
    assert echoed == (large * 4).upper()


def test_bad_request_errors_include_the_cause(admin: TypedClient) -> None:
    sleep = {"start": {**POD, "command": ["sleep", "60"]}}
    for method, request, code, message in (
        ("Logs", {**POD, "name": "none"}, "NOT_FOUND", 'pods "none" not found'),
        ("Logs", {**POD, "container": "x"}, "INVALID_ARGUMENT", "container x is not valid"),
        ("Logs", {**POD, "tailLines": -1}, "INVALID_ARGUMENT", "tailLines"),
        ("Exec", [], "INVALID_ARGUMENT", "the first message must be `start`"),
        ("Exec", [{"start": POD}], "INVALID_ARGUMENT", "at least 1 command"),
        ("Exec", [sleep, sleep], "INVALID_ARGUMENT", "only the first message"),
        ("Exec", [sleep, {"stdin": b"x"}], "INVALID_ARGUMENT", "requires start.stdin"),
        ("Exec", [sleep, {"stdin": bytes(4 << 20)}], "RESOURCE_EXHAUSTED", "3145728"),
        ("Attach", [sleep], "INVALID_ARGUMENT", "command must be empty"),
        ("PortForward", [{"start": POD}], "INVALID_ARGUMENT", "between 1 and 65535"),
        ("PortForward", [{"start": {**POD, "port": 9}}], "UNAVAILABLE", "9"),
    ):
        error = rpc_error(admin, f"core.v1.Pods/{method}", request)
        assert (error[0], message in error[1]) == (code, True), error


def test_each_stream_needs_its_own_permission(
    admin: TypedClient, transport_cluster: LocalCluster
) -> None:
    ref = {"namespace": "default", "name": "log-reader"}
    admin("core.v1.ServiceAccounts/Create", {"metadata": ref})
    rules = [
        {"apiGroups": [""], "resources": ["pods/log"], "verbs": ["get"]},
        {"apiGroups": [""], "resources": ["pods/exec", "pods/portforward"], "verbs": ["get"]},
    ]
    admin("rbac.v1.Roles/Create", {"metadata": ref, "rules": rules})
    binding = {"roleRef": {"kind": "Role", "name": "log-reader"}, "metadata": ref}
    admin(
        "rbac.v1.RoleBindings/Create", binding | {"subjects": [{"kind": "ServiceAccount", **ref}]}
    )
    token = admin("core.v1.ServiceAccounts/CreateToken", {"metadata": ref}).status.token
    access = plan.grpc_access(transport_cluster.spec)
    files = TlsFiles(*(Path(access[each]) for each in ("ca", "cert", "key")))
    with secure_channel(access["address"], files, with_certificate=False) as channel:
        reader = TypedClient(channel, admin.pool, authorization=f"Bearer {token}")
        assert next(reader("core.v1.Pods/Logs", POD)).text.startswith("grün")
        for method, request in (
            ("Get", POD),
            ("Exec", [{"start": {**POD, "command": ["true"]}}]),
            ("Attach", [{"start": POD}]),
            ("PortForward", [{"start": {**POD, "port": PORT}}]),
        ):
            assert rpc_error(reader, f"core.v1.Pods/{method}", request)[0] == "PERMISSION_DENIED"
        for metadata in ({}, {"authorization": "Bearer wrong"}):
            unauthenticated = TypedClient(channel, admin.pool, **metadata)
            assert rpc_error(unauthenticated, "core.v1.Pods/Logs", POD)[0] == "UNAUTHENTICATED"
