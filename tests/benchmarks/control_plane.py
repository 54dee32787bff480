"""Our API server on our store, or kube-apiserver on etcd, behind one interface."""

import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.client import HTTPException
from pathlib import Path
from typing import Any

from bench_apiserver import Bench

from pybernetes.cluster.pki import issuer
from pybernetes.component.tls import client_ssl_context
from tests.support.apiserver_process import ADMIN, ApiServerProcess
from tests.support.kube_apiserver import command as kube_apiserver_command

WAIT_S = 900
BIN = Path(sys.executable).parent


class ControlPlane(ApiServerProcess):
    """An API server and its store (Pybernetes or Kubernetes), as standalone processes."""

    kube_apiserver = ""
    programs = BIN

    def _start(self, name: str, command: Any) -> None:
        if name == "apiserver" and self.kube_apiserver:
            command = kube_apiserver_command(self.kube_apiserver, self)
        elif command[0] != "etcd":
            command = [self.programs / command[0], *command[1:]]
        with (self.directory / f"{name}.log").open("ab") as log:
            self._running[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def _wait_for_port(self, name: str, port: int) -> None:
        """Skip the wait, so that store and API server start concurrently, as under a supervisor."""

    def until(self, method: str, path: str, body: Any = None) -> Any:
        """Repeat a request until it succeeds."""
        deadline = time.monotonic() + WAIT_S
        while True:
            try:
                status, response = self.request(method, path, body)
            except (OSError, HTTPException) as error:
                status = 503
                response = error
            if status < 300:
                return response
            assert status in (404, 429, 500, 503, 504), response
            assert time.monotonic() < deadline, response
            if self.kube_apiserver and self._running["apiserver"].poll() is not None:
                self.start_apiserver()  # kube-apiserver exits if etcd takes 20 s to start
            for name, process in self._running.items():
                assert process.poll() is None, self.log(name)[-2000:]
            time.sleep(0.05)

    def bench(self) -> Bench:
        self.add_namespace("default")
        return Bench(self, client_ssl_context(self.certificates[ADMIN]))

    def total(self, of_process: Callable[[int], float]) -> float:
        return sum(of_process(process.pid) for process in self._running.values())


@contextmanager
def running(
    kube_apiserver: str = "", *, workers: int = 1, programs: Path = BIN
) -> Iterator[ControlPlane]:
    """Run the given kube-apiserver with etcd, or else Pybernetes, with default admission and flow
    control.
    """
    with tempfile.TemporaryDirectory() as directory:
        engine = "etcd" if kube_apiserver else "pybernetes"
        plane = ControlPlane(Path(directory), engine, has_store_tls=True)
        plane.kube_apiserver = kube_apiserver
        plane.programs = programs
        plane.disabled_plugins = ""
        plane.store_flags = (f"--quota-backend-bytes={8 << 30}",)
        plane.flags = ("--enable-priority-and-fairness=true",)
        if workers > 1:
            issuer.make_signing_key(key := plane.directory / "sa.key")
            plane.flags += (f"--workers={workers}", f"--service-account-key={key}")
        try:
            plane.start_store()
            plane.start_apiserver()
            plane.until("GET", "/readyz")
            plane.until("GET", "/api/v1/namespaces/default")
            yield plane
        finally:
            plane.stop_all()
