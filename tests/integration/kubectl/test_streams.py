"""exec, attach, cp, port-forward, proxy and debug with kubectl on a real cluster."""

import hashlib
import json
import os
import pty
import select
import signal
import socket
import struct
import subprocess
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from fcntl import ioctl
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from tests.support.local_cluster import LocalCluster
from tests.support.waiting import until

pytestmark = [
    pytest.mark.needs("root"),
]

TIMEOUT_S = 20.0
IMAGE = "python:3.14-slim"
"""The process runtime ignores the image."""
ECHO = """
import http.server, json
class Echo(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def answer(self):
        size = int(self.headers.get("content-length") or 0)
        body = self.rfile.read(size)
        seen = {"method": self.command, "path": self.path, "size": len(body),
                "headers": {name.lower(): value for name, value in self.headers.items()}}
        out = json.dumps(seen).encode()
        self.send_response(302 if self.path == "/away" else 200)
        self.send_header("Location", "/there")
        self.send_header("Content-Length", str(len(out)))
        self.end_headers()
        self.wfile.write(out)
    do_GET = do_POST = do_PUT = do_DELETE = answer
    def log_message(self, *_): pass
server = http.server.ThreadingHTTPServer(("", 8000), Echo)
print("listening", flush=True)
server.serve_forever()
"""
SPDY_ENV = {
    "KUBECTL_REMOTE_COMMAND_WEBSOCKETS": "false",
    "KUBECTL_PORT_FORWARD_WEBSOCKETS": "false",
}


@pytest.fixture(scope="module")
def cluster(cluster: LocalCluster) -> Iterator[LocalCluster]:
    """The shared cluster, with an HTTP echo pod and its Service."""
    command = ["--command", "--", "python3", "-u", "-c", ECHO]
    flags = [f"--image={IMAGE}", "--port=8000", "--labels=app=echo", "--restart=Always"]
    cluster.kubectl("run", "echo", *flags, *command)
    cluster.kubectl("expose", "pod", "echo", "--port=80", "--target-port=8000")
    cluster.kubectl("wait", "pod/echo", "--for=condition=Ready", "--timeout=60s")
    yield cluster
    cluster.kubectl("delete", "pod/echo", "service/echo", "--grace-period=1")


def kubectl(
    cluster: LocalCluster, *arguments: str, stdin: bytes = b"", env: dict[str, str] | None = None
) -> tuple[int, bytes, str]:
    result = subprocess.run(
        ["kubectl", *arguments],
        input=stdin,
        capture_output=True,
        env=cluster.environment | (env or {}),
        timeout=60,
        check=False,
    )
    return result.returncode, result.stdout, result.stderr.decode()


@pytest.fixture(params=[{}, SPDY_ENV], ids=["websocket", "spdy"])
def env(request: pytest.FixtureRequest) -> dict[str, str]:
    variables: dict[str, str] = request.param
    return variables


@pytest.mark.quick
def test_exec_returns_stdout_stderr_and_the_exit_code(
    cluster: LocalCluster, env: dict[str, str]
) -> None:
    script = "echo out; echo err >&2; exit 3"
    target = ("echo", "--container=echo")  # other tests add debug containers
    code, out, err = kubectl(cluster, "exec", *target, "--", "sh", "-c", script, env=env)
    assert (code, out) == (3, b"out\n")
    assert err == "err\ncommand terminated with exit code 3\n"


def test_exec_streams_stdin_until_eof(cluster: LocalCluster, env: dict[str, str]) -> None:
    sent = os.urandom(1 << 20)
    _, out, _ = kubectl(
        cluster, "exec", "-i", "echo", "--", "sh", "-c", "sha256sum", stdin=sent, env=env
    )
    assert out.split()[0].decode() == hashlib.sha256(sent).hexdigest()
    code, out, _ = kubectl(cluster, "exec", "echo", "--", "sh", "-c", "head -c 1000000 /dev/zero")
    assert (code, len(out)) == (0, 1_000_000)


@pytest.mark.core
def test_exec_delivers_all_output_of_a_command_that_exits_during_its_input(
    cluster: LocalCluster, env: dict[str, str]
) -> None:
    command = ("exec", "-i", "echo", "--", "sh", "-c", "head -c 1000000; exit 3")
    code, out, _ = kubectl(cluster, *command, stdin=bytes(8 << 20), env=env)
    assert (code, len(out)) == (3, 1_000_000)


def test_exec_continues_after_kubectl_is_killed(cluster: LocalCluster, env: dict[str, str]) -> None:
    file = f"/dev/shm/left-{len(env)}"
    script = f"echo on; cat; echo unread; echo done > {file}"
    command = ["kubectl", "exec", "-i", "echo", "--", "sh", "-c", script]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, env=cluster.environment | env, stdin=pipe, stdout=pipe
    ) as client:
        assert client.stdout is not None
        assert client.stdout.readline() == b"on\n"
        client.kill()
        client.wait()
    until(lambda: kubectl(cluster, "exec", "echo", "--", "sh", "-c", f"cat {file}")[1], b"done\n")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("nobody", "--", "ls"), 'pods "nobody" not found'),
        (("echo", "-c", "other", "--", "ls"), "container other is not valid for pod echo"),
    ],
)
def test_invalid_exec_target_fails_before_streaming(
    cluster: LocalCluster, arguments: tuple[str, ...], message: str
) -> None:
    code, _, err = kubectl(cluster, "exec", *arguments)
    assert code == 1
    assert message in err


@contextmanager
def terminal(cluster: LocalCluster, *arguments: str, env: dict[str, str]) -> Iterator[int]:
    """Run kubectl on a pty of 101 columns by 33 rows; yield the master's file descriptor."""
    pid, pty_fd = pty.fork()
    if pid == 0:
        os.execvpe("kubectl", ["kubectl", *arguments], cluster.environment | env)
    try:
        ioctl(pty_fd, termios.TIOCSWINSZ, struct.pack("HHHH", 33, 101, 0, 0))
        yield pty_fd
    finally:
        os.close(pty_fd)
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


def read_until(pty_fd: int, expected: bytes) -> bytes:
    output = b""
    deadline = time.monotonic() + TIMEOUT_S
    while expected not in output:
        ready, _, _ = select.select([pty_fd], [], [], max(0.0, deadline - time.monotonic()))
        assert ready, f"{expected!r} did not arrive; output: {output!r}"
        output += os.read(pty_fd, 4096)
    return output


def test_exec_tty_receives_its_size_and_resizes(cluster: LocalCluster, env: dict[str, str]) -> None:
    with terminal(cluster, "exec", "-it", "echo", "--", "sh", env=env) as pty_fd:
        read_until(pty_fd, b"# ")
        os.write(pty_fd, b"until [ $(stty size | tr ' ' x) = 33x101 ]; do :; done; echo si''zed\n")
        read_until(pty_fd, b"sized")
        ioctl(pty_fd, termios.TIOCSWINSZ, struct.pack("HHHH", 44, 55, 0, 0))
        os.write(pty_fd, b"until [ $(stty size | tr ' ' x) = 44x55 ]; do :; done; echo re''sized\n")
        read_until(pty_fd, b"resized")
        os.write(pty_fd, b"exit 9\n")
        read_until(pty_fd, b"exit code 9")


def test_exec_tty_has_a_path_under_dev_pts(cluster: LocalCluster) -> None:
    script = "ls $(readlink /proc/self/fd/0)"
    with terminal(cluster, "exec", "-it", "echo", "--", "sh", "-c", script, env={}) as pty_fd:
        assert read_until(pty_fd, b"\n").startswith(b"/dev/pts/")


def test_run_attaches_and_propagates_the_exit_code(
    cluster: LocalCluster, env: dict[str, str]
) -> None:
    name = f"once-{len(env)}"
    flags = ["-i", "--rm", "--restart=Never", f"--image={IMAGE}", "--command"]
    code, out, err = kubectl(
        cluster,
        *("run", name, *flags, "--", "sh", "-c", "cat; echo done; exit 5"),
        stdin=b"some input\n",
        env=env,
    )
    assert code == 5, err
    assert out.startswith(b"some input\ndone\n")
    assert kubectl(cluster, "get", "pod", name)[0] == 1


def test_attach_streams_stdin_and_subsequent_output(cluster: LocalCluster) -> None:
    script = "while read line; do echo got $line; done; echo end"
    tree = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "listener"},
        "spec": {
            "restartPolicy": "Never",
            "containers": [
                {"name": "a", "image": IMAGE, "command": ["sh", "-c", "sleep 900"]},
                {
                    "name": "b",
                    "image": IMAGE,
                    "command": ["sh", "-c", script],
                    "stdin": True,
                    "stdinOnce": True,
                },
            ],
        },
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(tree))
    cluster.kubectl("wait", "pod/listener", "--for=condition=Ready", "--timeout=60s")
    code, out, _ = kubectl(cluster, "attach", "listener", "-c", "b", "-i", stdin=b"one\ntwo\n")
    assert (code, out) == (0, b"got one\ngot two\nend\n")
    code, _, err = kubectl(cluster, "attach", "listener", "-c", "b")
    assert code == 1
    assert err.endswith('error: unable to upgrade connection: container not found ("b")\n')
    cluster.kubectl("delete", "pod", "listener", "--now")


def test_cp_copies_files_in_both_directions(cluster: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "there").mkdir()
    (tmp_path / "there" / "file").write_bytes(os.urandom(300_000))
    cluster.kubectl("cp", str(tmp_path / "there"), "echo:/tmp/copied")
    cluster.kubectl("cp", "echo:/tmp/copied", str(tmp_path / "back"))
    assert (tmp_path / "back" / "file").read_bytes() == (tmp_path / "there" / "file").read_bytes()


@contextmanager
def port_forward(
    cluster: LocalCluster, target: str, port: int, env: dict[str, str]
) -> Iterator[int]:
    command = ["kubectl", "port-forward", target, f":{port}", "--address=127.0.0.1"]
    process = subprocess.Popen(
        command, env=cluster.environment | env, stdout=subprocess.PIPE, text=True
    )
    assert process.stdout is not None
    try:
        yield int(process.stdout.readline().split(" -> ")[0].rpartition(":")[2])
    finally:
        process.terminate()
        process.wait()
        process.stdout.close()


def fetch_json(url: str, body: bytes | None = None) -> Any:
    with urlopen(url, data=body, timeout=TIMEOUT_S) as response:
        return json.load(response)


@pytest.mark.parametrize(("target", "port"), [("pod/echo", 8000), ("svc/echo", 80)])
def test_port_forward_handles_concurrent_connections(
    cluster: LocalCluster, env: dict[str, str], target: str, port: int
) -> None:
    with port_forward(cluster, target, port, env) as local:
        with socket.create_connection(("127.0.0.1", local)) as idle:
            for number in range(3):
                assert fetch_json(f"http://127.0.0.1:{local}/{number}")["path"] == f"/{number}"
            sent = os.urandom(2 << 20)
            assert fetch_json(f"http://127.0.0.1:{local}/big", sent)["size"] == len(sent)
            idle.sendall(b"GET /late HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            response = b""
            while data := idle.recv(65536):
                response += data
        assert b'"path": "/late"' in response


def test_port_forward_continues_after_a_pod_refuses_an_upload(cluster: LocalCluster) -> None:
    with port_forward(cluster, "pod/echo", 8000, {}) as local:
        with socket.create_connection(("127.0.0.1", local), TIMEOUT_S) as it, suppress(OSError):
            it.sendall(b"REFUSED / HTTP/1.1\r\n\r\n" + bytes(20 << 20))
        assert fetch_json(f"http://127.0.0.1:{local}/next")["path"] == "/next"


def test_port_forward_to_a_closed_port_reports_an_error(cluster: LocalCluster) -> None:
    process = subprocess.Popen(
        ["kubectl", "port-forward", "pod/echo", ":9", "--address=127.0.0.1"],
        env=cluster.environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    local = int(process.stdout.readline().split(" -> ")[0].rpartition(":")[2])
    with socket.create_connection(("127.0.0.1", local), timeout=TIMEOUT_S) as connection:
        assert connection.recv(10) == b""
    process.terminate()
    _, err = process.communicate(timeout=TIMEOUT_S)
    assert "error forwarding port 9 to pod echo" in err


API = "/api/v1/namespaces/default"


def test_pods_and_services_are_reachable_via_the_proxy_subresource(cluster: LocalCluster) -> None:
    for path in (f"{API}/pods/echo", f"{API}/pods/http:echo:8000", f"{API}/services/echo:80"):
        echoed = json.loads(cluster.kubectl("get", "--raw", f"{path}/proxy/a?b=c"))
        assert echoed["path"] == "/a?b=c"
        assert echoed["headers"]["x-forwarded-uri"] == f"{path}/proxy/a"
        assert "authorization" not in echoed["headers"]
    code, _, err = kubectl(cluster, "get", "--raw", f"{API}/services/echo:81/proxy/")
    assert code == 1
    assert 'no service port 81 found for service "echo"' in err


def test_kubectl_proxy_passes_bodies_and_redirects(cluster: LocalCluster) -> None:
    process = subprocess.Popen(
        ["kubectl", "proxy", "--port=0"],
        env=cluster.environment,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    try:
        local = int(process.stdout.readline().strip().rpartition(":")[2])
        base = f"http://127.0.0.1:{local}{API}/pods/echo/proxy"
        sent = os.urandom(5 << 20)
        echoed = fetch_json(f"{base}/up", sent)
        assert (echoed["method"], echoed["size"]) == ("POST", len(sent))
        assert fetch_json(f"{base}/away")["path"] == "/there"
        assert fetch_json(base)["path"] == "/"
    finally:
        process.terminate()
        process.wait()
        process.stdout.close()


def test_debug_container_sees_the_processes_of_its_target(
    cluster: LocalCluster, env: dict[str, str]
) -> None:
    name = f"debugger-{len(env)}"
    flags = [f"--image={IMAGE}", "--target=echo", f"--container={name}", "--profile=general"]
    with terminal(cluster, "debug", "-it", "echo", *flags, "--", "sh", env=env) as pty_fd:
        os.write(pty_fd, b"\n")
        read_until(pty_fd, b"# ")
        os.write(pty_fd, b"cat /proc/1/cmdline | tr '\\0' ' ' | head -c 20; echo se''en\n")
        assert b"python3 -u -c" in read_until(pty_fd, b"seen")
        os.write(pty_fd, b"exit 4\n")
        read_until(pty_fd, b"Session ended")
    cluster.kubectl(
        "wait",
        "pod/echo",
        f"--for=jsonpath={{.status.ephemeralContainerStatuses[?(@.name=='{name}')]"
        ".state.terminated.exitCode}=4",
        "--timeout=20s",
    )
    pod = cluster.kubectl_json("get", "pod", "echo")
    assert all(each["restartCount"] == 0 for each in pod["status"]["containerStatuses"])
