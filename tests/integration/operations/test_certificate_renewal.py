"""Renewal of a cluster's certificates, and offline replacement of its CAs."""

import json
import os
import re
import signal
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from pybernetes.cluster.pki import renewal
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run, running
from tests.support.paths import ROOT
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.needs("kubectl")]

MANUAL = ROOT / "docs" / "security.md"


def start_pod(cluster: LocalCluster, name: str) -> None:
    cluster.kubectl("run", name, "--image=shell:1", "--command", "--", "sleep", "900")
    cluster.kubectl("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=90s")


def test_certificates_are_renewed_even_after_they_have_expired(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c", stores=3)
    data_dir_flag = f"--data-dir={cluster.data_dir}"
    try:
        cluster.up("--certificate-lifetime=20s")
        spec = cluster.spec
        start_pod(cluster, "first")
        supervisor = run_dir.supervisor_pid(spec.run)
        pids = {name: each["pid"] for name, each in cluster.processes().items()}
        os.kill(supervisor, signal.SIGSTOP)  # as on a suspended machine, nothing is renewed
        try:
            until(lambda: renewal.has_expired(renewal.expiry(spec)))
            assert "EXPIRED" in renewal.format_expiry(renewal.expiry(spec))
            cluster.kubectl("config", "set-credentials", "mine", "--token=kept")
            expired = cluster.kubeconfig.read_text()
        finally:
            os.kill(supervisor, signal.SIGCONT)
        until(lambda: cluster.kubeconfig.read_text() != expired)
        assert "token: kept" in cluster.kubeconfig.read_text()

        # These services need new connections, in both directions, to processes that were not
        # restarted.
        for name in ("store-1", "apiserver"):
            cluster.kill(name)
            del pids[name]
        cluster.up()
        start_pod(cluster, "second")
        assert cluster.kubectl("exec", "first", "--", "echo", "hello") == "hello\n"
        (container,) = cluster.kubectl_json("get", "pod", "first")["status"]["containerStatuses"]
        assert container["restartCount"] == 0
        assert {name: cluster.processes()[name]["pid"] for name in pids} == pids
        certificates = json.loads(run(PYBERNETES, "status", data_dir_flag, "--json"))[
            "certificates"
        ]
        assert datetime.fromisoformat(certificates["ca_expires"]).year >= datetime.now(UTC).year + 9
        assert "renewed automatically" in run(PYBERNETES, "status", data_dir_flag)
    finally:
        cluster.down()


def test_the_documented_ca_replacement_revokes_old_credentials(tmp_path: Path) -> None:
    script = re.search(r"### Offline replacement.*?```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL)[
        1
    ]
    with running(LocalCluster(tmp_path / "c")) as cluster:
        cluster.kubectl("create", "configmap", "kept")
        old = [f"--client-{flag}={tmp_path / flag}" for flag in ("certificate", "key")]
        for name, copy in (("admin.crt", "certificate"), ("admin.key", "key")):
            (tmp_path / copy).write_bytes((cluster.spec.pki / name).read_bytes())
        old_ca = (cluster.spec.pki / "ca.crt").read_text()
        token = cluster.kubectl("create", "token", "default").strip()
        path = f"{PYBERNETES.parent}:{os.environ['PATH']}"
        env = {**cluster.environment, "PYBERNETES_DATA_DIR": str(cluster.data_dir), "PATH": path}
        run("sh", "-ec", script, env=env)

        cluster.kubectl("get", "configmap", "kept")
        ca = (cluster.spec.pki / "ca.crt").read_text()
        assert ca != old_ca
        kubectl_get = ["kubectl", "--kubeconfig=/dev/null", "get", "--raw=/api"]
        kubectl_get += [f"--server=https://127.0.0.1:{cluster.api_port}"]
        kubectl_get += [f"--certificate-authority={cluster.spec.pki / 'ca.crt'}"]
        for credentials in (old, [f"--token={token}"]):
            result = subprocess.run([*kubectl_get, *credentials], capture_output=True, check=False)
            assert b"You must be logged in" in result.stderr

        def published(namespace: str, name: str, key: str) -> str:
            configmaps = cluster.kubectl_json("get", "configmaps", "-n", namespace)["items"]
            return "".join(
                item["data"][key] for item in configmaps if item["metadata"]["name"] == name
            )

        until(lambda: published("default", "kube-root-ca.crt", "ca.crt") == ca)
        trust = ("kube-system", "extension-apiserver-authentication", "client-ca-file")
        until(lambda: published(*trust).strip() == ca.strip())

        cluster.down()
        (cluster.spec.pki / "ca.key").unlink()
        assert "ca.key is missing" in failing(*cluster.up_command[1:])
