"""Runs kube-apiserver on etcd, as the reference for the Pybernetes API server."""

import shutil
import subprocess

from pybernetes.cluster.pki import issuer
from tests.support.apiserver_process import ApiServerProcess
from tests.support.requirements import kube_program
from tests.support.waiting import until


def program() -> str | None:
    """Return the path of kube-apiserver, or None if it is not installed."""
    return kube_program("kube-apiserver")


def recent_program() -> str | None:
    """Like `program`, but prefer the PATH: $KUBE_APISERVER may be the oldest emulated version."""
    return shutil.which("kube-apiserver") or program()


def controller_manager() -> str | None:
    """Return the path of kube-controller-manager, or None if it is not installed."""
    return kube_program("kube-controller-manager")


def command(path: str, server: ApiServerProcess) -> list[str]:
    """Return the command that runs kube-apiserver with a server's ports and certificates."""
    tls = server.certificates["kube-apiserver"]
    key = server.directory / "sa.key"
    public_key = server.directory / "sa.pub"
    public_key.write_bytes(issuer.public_key(key))
    return [
        path,
        f"--etcd-servers={server.store_url}",
        *server.store_tls_flags("file"),
        f"--secure-port={server.port}",
        "--bind-address=127.0.0.1",
        "--advertise-address=192.0.2.1",
        f"--tls-cert-file={tls.cert}",
        f"--tls-private-key-file={tls.key}",
        f"--client-ca-file={tls.ca}",
        "--authorization-mode=RBAC",
        f"--service-account-key-file={public_key}",
        f"--service-account-signing-key-file={key}",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-cluster-ip-range=10.96.0.0/16",
        "--endpoint-reconciler-type=none",
        f"--disable-admission-plugins={server.disabled_plugins}",
        *server.flags,
    ]


class Reference(ApiServerProcess):
    """kube-apiserver in the place of ours."""

    path: str | None = None
    """The program, if it is not the default one."""

    def start_apiserver(self) -> None:
        arguments = command(self.path or program() or "kube-apiserver", self)
        with (self.directory / "apiserver.log").open("ab") as log:
            self._running["apiserver"] = subprocess.Popen(arguments, stdout=log, stderr=log)
        self._wait_for_port("apiserver", self.port)
        until(lambda: self.request("GET", "/readyz")[0], 200)
