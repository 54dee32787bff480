"""Starts `etcd` and `kube-apiserver` with the steps and flags of controller-runtime's envtest."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any, Self

import orjson

from pybernetes.cluster.pki import issuer
from pybernetes.component.trust import client_context
from pybernetes.testing.ports import free_port

POLL_S = 0.1
"""The interval of envtest's health checks."""
WAIT_S = 90.0


class Environment:
    """One control plane. As in envtest, its serving and client certificates have different CAs."""

    def __init__(self, etcd: Path, apiserver: Path, directory: Path) -> None:
        self.programs = {"etcd": etcd, "kube-apiserver": apiserver}
        self.directory = directory
        self.etcd_port = free_port()
        self.port = free_port()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.certs = directory / "certs"
        serving = issuer.make_ca(directory / "serving")
        issuer.issue(serving, "localhost", (), ["127.0.0.1"], self.certs, file_name="apiserver")
        signer = issuer.make_ca(directory / "signer")
        signer.file.rename(self.certs / "sa-signer.crt")
        signer.file.with_suffix(".key").rename(self.certs / "sa-signer.key")
        self._serving_ca = serving.file
        self._client_ca = issuer.make_ca(directory / "clients")
        self._contexts = {"": client_context(ca_file=serving.file)}
        self.add_user("admin", "system:masters")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def add_user(self, name: str, *groups: str) -> None:
        files = issuer.issue(self._client_ca, name, groups, (), self.directory / "clients")
        self._contexts[name] = client_context(ca_file=self._serving_ca)
        self._contexts[name].load_cert_chain(files.cert, files.key)

    def start_etcd(self) -> None:
        url = f"http://127.0.0.1:{self.etcd_port}"
        flags = [f"--advertise-client-urls={url}", f"--listen-client-urls={url}"]
        flags += [f"--data-dir={self.directory}/etcd"]
        flags += [f"--listen-peer-urls=http://127.0.0.1:{free_port()}"]
        if self.has_flag("etcd", "unsafe-no-fsync"):
            flags.append("--unsafe-no-fsync=true")

        def health() -> tuple[int, Any]:
            with closing(HTTPConnection("127.0.0.1", self.etcd_port, timeout=WAIT_S)) as connection:
                return exchange(connection, "GET", "/health")

        self._start("etcd", flags, {}, health)

    def start_apiserver(self, *flags: str, **environ: str) -> None:
        assert not self.has_flag("kube-apiserver", "insecure-port")
        defaults = (
            "--allow-privileged=true",
            "--authorization-mode=RBAC",
            "--bind-address=127.0.0.1",
            f"--cert-dir={self.certs}",
            f"--client-ca-file={self._client_ca.file}",
            "--disable-admission-plugins=ServiceAccount",
            f"--etcd-servers=http://127.0.0.1:{self.etcd_port}",
            f"--secure-port={self.port}",
            f"--service-account-issuer=https://127.0.0.1:{self.port}/",
            f"--service-account-key-file={self.certs}/sa-signer.crt",
            f"--service-account-signing-key-file={self.certs}/sa-signer.key",
            "--service-cluster-ip-range=10.0.0.0/24",
        )
        health = partial(self.request, "GET", "/healthz", user="")
        self._start("kube-apiserver", [*defaults, *flags], environ, health)

    def stop(self, name: str) -> int:
        """Stop a program and return its exit code."""
        os.killpg(self.processes[name].pid, signal.SIGTERM)
        return self.processes[name].wait(WAIT_S)

    def has_flag(self, name: str, flag: str) -> bool:
        command = [str(self.programs[name]), "--help"]
        output = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)
        return bool(re.search(rf"(?m)^\s*--{flag}\b", output))

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()

    def request(
        self, method: str, path: str, body: Any = None, *, user: str = "admin", token: str = ""
    ) -> tuple[int, Any]:
        """Return the status and the body. The user "" has no certificate."""
        with closing(self.connect(user)) as connection:
            return exchange(connection, method, path, body, token)

    def connect(self, user: str = "admin") -> HTTPSConnection:
        context = self._contexts[user]
        return HTTPSConnection("127.0.0.1", self.port, context=context, timeout=WAIT_S)

    def _start(
        self,
        name: str,
        flags: Sequence[str],
        environ: Mapping[str, str],
        health: Callable[[], tuple[int, Any]],
    ) -> None:
        command = [str(self.programs[name]), *flags]
        with (self.directory / f"{name}.log").open("ab") as log:
            process = self.processes[name] = subprocess.Popen(
                command, stdout=log, stderr=log, env={**os.environ, **environ}, process_group=0
            )
        deadline_s = time.monotonic() + WAIT_S
        while process.poll() is None and time.monotonic() < deadline_s:
            with suppress(ConnectionError):
                if health()[0] == 200:
                    return
            time.sleep(POLL_S)
        raise AssertionError(f"{name} did not start: {self.log(name)[-2000:]}")


def exchange(
    connection: HTTPConnection, method: str, path: str, body: Any = None, token: str = ""
) -> tuple[int, Any]:
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    connection.request(method, path, body and orjson.dumps(body), headers)
    response = connection.getresponse()
    raw = response.read()
    return response.status, orjson.loads(raw) if raw.startswith(b"{") else raw.decode()
