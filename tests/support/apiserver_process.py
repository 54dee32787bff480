"""A store and an API server as real processes, for black-box tests."""

import os
import shutil
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import field
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from pathlib import Path
from select import select
from typing import Any

import orjson
import yaml

from pybernetes.cluster.pki import issuer
from pybernetes.component.tls import TlsFiles, client_ssl_context
from pybernetes.contracts import store_clients
from pybernetes.primitives.dataclass import dataclass
from pybernetes.testing.ports import free_port
from tests.support.forked import Forked
from tests.support.paths import ROOT

START_S = 30.0
COMMAND_S = 60.0
ADMIN = "kubernetes-admin"
STORE_CLIENT = store_clients.API_SERVER_USER
BOB = "bob"
BOB_TOKEN = "bobs-secret-token"
REUSED_AFTER = (200, 201, 409, 422)
"""Statuses after which the server has read the whole request and keeps the connection open."""


@dataclass
class ApiServerProcess:
    """One store, `etcd` or `pybernetes`, and one API server on it."""

    directory: Path
    engine: str
    certificates: dict[str, TlsFiles] = field(default_factory=dict)
    disabled_plugins: str = "ServiceAccount"
    """Admission plugins to disable.

    ServiceAccount admission needs a default ServiceAccount, which only a controller creates.
    """
    flags: tuple[str, ...] = ()
    """Additional API server flags."""
    store_flags: tuple[str, ...] = field(default=(), kw_only=True)
    has_store_tls: bool = field(default=False, kw_only=True)
    """Whether the store needs a certificate, as in a cluster. Only then can grpcio serve it."""
    _running: dict[str, subprocess.Popen[bytes] | Forked] = field(default_factory=dict)
    _idle: list[HTTPConnection] = field(default_factory=list, init=False)
    """The administrator's connection pool: a TLS handshake costs as much as ten requests."""

    def __post_init__(self) -> None:
        self.store_port, self.peer_port = free_port(), free_port()
        self.port, self.grpc_port = free_port(), free_port()
        self.pki = self.directory / "pki"
        ca = issuer.make_ca(self.pki)
        hosts = ["127.0.0.1", "localhost"]
        for name, groups, sans in (
            ("kube-apiserver", ["system:masters"], hosts),
            (ADMIN, ["system:masters"], []),
            (BOB, ["dev"], []),
            ("system:node:node-1", ["system:nodes"], hosts),
        ):
            self.certificates[name] = issuer.issue(ca, name, groups, sans, self.pki)
        if self.has_store_tls:
            self.certificates[STORE_CLIENT] = issuer.issue(ca, STORE_CLIENT, [], [], self.pki)
        self.tokens = self.directory / "tokens.csv"
        self.tokens.write_text(f'{BOB_TOKEN},bob,uid-1,"dev,ops"\n')

    def new_replica(self) -> ApiServerProcess:
        """Return another API server, not started, over the same store."""
        directory = self.directory / "beside"
        directory.mkdir()
        other = ApiServerProcess(directory, self.engine)
        other.store_port = self.store_port
        return other

    @property
    def store_url(self) -> str:
        scheme = "https" if self.has_store_tls else "http"
        return f"{scheme}://127.0.0.1:{self.store_port}"

    def store_tls_flags(self, suffix: str = "") -> list[str]:
        """Return an API server's flags for TLS to the store; kube-apiserver's end in "file"."""
        if not self.has_store_tls:
            return []
        tls = self.certificates[STORE_CLIENT]
        files = {"ca": tls.ca, "cert": tls.cert, "key": tls.key}
        return [f"--etcd-{name}{suffix}={path}" for name, path in files.items()]

    def start_store(self) -> None:
        """Start the store, reusing any existing data."""
        client = f"127.0.0.1:{self.store_port}"
        peer = f"127.0.0.1:{self.peer_port}"
        data = str(self.directory / "store")
        tls = self.certificates["kube-apiserver"]
        if self.engine == "etcd":
            tls_flags = [
                f"--trusted-ca-file={tls.ca}",
                f"--cert-file={tls.cert}",
                f"--key-file={tls.key}",
                "--client-cert-auth",
            ]
            command = [
                *("etcd", "--data-dir", data, "--initial-cluster", f"default=http://{peer}"),
                *("--listen-client-urls", self.store_url),
                *("--advertise-client-urls", self.store_url),
                *("--listen-peer-urls", f"http://{peer}"),
                *("--initial-advertise-peer-urls", f"http://{peer}"),
            ]
        else:
            tls_flags = [f"--tls-ca={tls.ca}", f"--tls-cert={tls.cert}", f"--tls-key={tls.key}"]
            command = [
                "pybernetes-store",
                f"--data-dir={data}",
                "--name=store-1",
                f"--listen={client}",
                f"--peer-listen={peer}",
                f"--initial-cluster=store-1={peer}",
            ]
        if self.has_store_tls:
            command += tls_flags
        self._start("store", [*command, *self.store_flags])
        self._wait_for_port("store", self.store_port)

    def start_apiserver(self) -> None:
        """Start the API server; return once it is ready."""
        tls = self.certificates["kube-apiserver"]
        command = [
            "pybernetes-apiserver",
            f"--listen=127.0.0.1:{self.port}",
            f"--grpc-listen=127.0.0.1:{self.grpc_port}",
            f"--token-file={self.tokens}",
            f"--etcd-servers=127.0.0.1:{self.store_port}",
            *self.store_tls_flags(),
            f"--advertise-port={self.port}",
            f"--disable-admission-plugins={self.disabled_plugins}",
            f"--tls-ca={tls.ca}",
            f"--tls-cert={tls.cert}",
            f"--tls-key={tls.key}",
            # APF creates objects that would skew tests' counts
            "--enable-priority-and-fairness=false",
            *self.flags,
        ]
        self._start("apiserver", command)
        self._wait_for_port("apiserver", self.port)

    def kill(self, name: str) -> None:
        """Kill `store` or `apiserver` with SIGKILL."""
        process = self._running.pop(name)
        process.send_signal(signal.SIGKILL)
        process.wait(10)
        self._close_idle()

    def pid(self, name: str) -> int:
        """Return the pid of `store` or `apiserver`."""
        return self._running[name].pid

    def signal(self, name: str, number: signal.Signals) -> None:
        """Send `store` or `apiserver` a non-fatal signal, such as SIGSTOP."""
        self._running[name].send_signal(number)

    def stop(self, name: str) -> int:
        """Stop `store` or `apiserver` gracefully; return its exit code."""
        self._close_idle()
        process = self._running.pop(name)
        process.terminate()
        return process.wait(20)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the store and the API server inside the block."""
        try:
            self.start_store()
            self.start_apiserver()
            yield
        finally:
            self.stop_all()

    def stop_all(self) -> None:
        """Kill all remaining processes; under coverage, let the API server save its data first."""
        if "COVERAGE_PROCESS_CONFIG" in os.environ and (server := self._running.get("apiserver")):
            self._close_idle()
            server.terminate()
            with suppress(subprocess.TimeoutExpired):  # the test has paused it, or its store
                server.wait(20)
        for name in list(self._running):
            self.kill(name)
        self._close_idle()

    def log(self, name: str) -> str:
        """Return the log of a process."""
        return (self.directory / f"{name}.log").read_text()

    def kubectl(
        self, *arguments: str, stdin: Any = None, user: str = ADMIN, fails: bool = False
    ) -> str:
        """Run kubectl and return its stdout; with `fails`, expect failure and return stderr."""
        text = stdin if isinstance(stdin, str) or stdin is None else yaml.safe_dump(stdin)
        result = subprocess.run(
            ["kubectl", *arguments],
            input=text,
            env=self.environment(user),
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
            check=False,
        )
        if fails:
            assert result.returncode != 0, f"kubectl {arguments} succeeded: {result.stdout}"
            return result.stderr
        assert result.returncode == 0, f"kubectl {arguments}: {result.stderr}{result.stdout}"
        return result.stdout

    def environment(self, user: str = ADMIN) -> dict[str, str]:
        """Return the environment for running kubectl as `user`."""
        config = self.directory / f"kubeconfig-{user}"
        home = self.directory / "home"
        environment = {**os.environ, "KUBECONFIG": str(config), "HOME": str(home)}
        if config.exists():  # a kubectl that has just started may be reading it
            return environment
        files = self.certificates[user]
        cluster = {
            "server": f"https://127.0.0.1:{self.port}",
            "certificate-authority": str(files.ca),
        }
        identity = {"client-certificate": str(files.cert), "client-key": str(files.key)}
        tree = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "it", "cluster": cluster}],
            "users": [{"name": user, "user": identity}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": user}}],
            "current-context": "it",
        }
        config.write_text(yaml.safe_dump(tree))
        return environment

    def connect(self, user: str | None = ADMIN, timeout_s: float = 20) -> HTTPConnection:
        """Return a connection authenticated as `user`, or an anonymous one for None."""
        files = self.certificates[user or ADMIN]
        if user is None:
            context = ssl.create_default_context(cafile=str(files.ca))
        else:
            context = client_ssl_context(files)
        return HTTPSConnection("127.0.0.1", self.port, context=context, timeout=timeout_s)

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        user: str | None = ADMIN,
        headers: dict[str, str] | None = None,
    ) -> tuple[int, Any]:
        """Send one request; return the status and the body, decoded if it is JSON."""
        response, raw = self.exchange(method, path, body, user=user, headers=headers)
        is_json = "json" in (response.getheader("content-type") or "")
        return response.status, orjson.loads(raw) if is_json and raw else raw.decode()

    def exchange(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        user: str | None = ADMIN,
        headers: dict[str, str] | None = None,
    ) -> tuple[HTTPResponse, bytes]:
        """Send one request; return the response and its body."""
        connection = (user == ADMIN and self._take_idle()) or self.connect(user)
        with ExitStack() as closing:
            closing.callback(connection.close)
            response = _send(connection, method, path, body, headers or {})
            raw = response.read()
            if user == ADMIN and response.status in REUSED_AFTER:
                closing.pop_all()
                self._idle.append(connection)
        return response, raw

    def add_namespace(self, name: str) -> None:
        """Create a namespace and its default ServiceAccount."""
        for path, object_name in (
            ("/api/v1/namespaces", name),
            (f"/api/v1/namespaces/{name}/serviceaccounts", "default"),
        ):
            status, body = self.request("POST", path, {"metadata": {"name": object_name}})
            assert status in (201, 409), body  # the object may already exist

    @contextmanager
    def watch(self, path: str, timeout_s: float = 10) -> Iterator[Iterator[tuple[str, Any]]]:
        """Watch; yield an iterator of (type, object)."""
        connection = self.connect(timeout_s=timeout_s)
        try:
            response = _send(connection, "GET", path, None, {})
            yield _events(response)
        finally:
            connection.close()

    def _take_idle(self) -> HTTPConnection | None:
        with suppress(IndexError):  # the pool is empty; other threads may take from it concurrently
            while is_closed_by_server(connection := self._idle.pop()):
                connection.close()
            return connection
        return None

    def _close_idle(self) -> None:
        while connection := self._take_idle():
            connection.close()

    def _start(self, name: str, command: Sequence[str]) -> None:
        program, *flags = command
        path = self.directory / f"{name}.log"
        if program != "etcd":
            self._running[name] = Forked(program, flags, path)
            return
        with path.open("ab") as log:
            self._running[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def _wait_for_port(self, name: str, port: int) -> None:
        deadline = time.monotonic() + START_S
        while time.monotonic() < deadline:
            assert self._running[name].poll() is None, self.log(name)
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) == 0:
                    return
            time.sleep(0.005)  # another process's startup can only be polled
        raise AssertionError(f"{name} did not listen within {START_S} s: {self.log(name)}")


def is_closed_by_server(connection: HTTPConnection) -> bool:
    """Return whether the server closed an idle connection, the only reason it can be readable."""
    return connection.sock is not None and bool(select([connection.sock], (), (), 0)[0])


def _send(
    connection: HTTPConnection, method: str, path: str, body: Any, headers: dict[str, str]
) -> HTTPResponse:
    raw = body if isinstance(body, bytes) or body is None else orjson.dumps(body)
    connection.request(method, path, raw, {"Content-Type": "application/json", **headers})
    return connection.getresponse()


def _events(response: HTTPResponse) -> Iterator[tuple[str, Any]]:
    for line in response:
        event = orjson.loads(line)
        yield event["type"], event["object"]


def engines() -> list[str]:
    """Return the store engines available on this machine."""
    available = ["etcd"] if shutil.which("etcd") else []
    if (ROOT / "services" / "store" / "app.py").exists():
        available.append("pybernetes")
    return available


@contextmanager
def running_apiserver(
    directory: Path, engine: str, *, with_accounts: bool = False, has_store_tls: bool = False
) -> Iterator[ApiServerProcess]:
    """Run a store and an API server. `with_accounts` enables ServiceAccount admission."""
    server = ApiServerProcess(directory, engine, has_store_tls=has_store_tls)
    if with_accounts:
        server.disabled_plugins = ""
    with server.running():
        yield server
