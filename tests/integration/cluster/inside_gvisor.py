"""The tests that test_gvisor.py runs in the sandbox, where everything is slow."""

import os
import pty
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from dnslib import DNSRecord

from pybernetes.cluster import control, run_dir
from pybernetes.linux.pids import wait_gone
from pybernetes.pytest import Pyb
from tests.support.envtest import Environment
from tests.support.local_cluster import PYBERNETES, LocalCluster, run

WAIT_S = 120
WEB = f"""
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    image: none
    command: [{sys.executable}, -uc]
    args:
    - |
      import os, socket
      print(os.getpid())
      server = socket.create_server(("$(IP)", 8000))
      while True:
          with server.accept()[0] as client:
              client.sendall(b"%d" % os.getpid())
    env: [{{name: IP, valueFrom: {{fieldRef: {{fieldPath: status.podIP}}}}}}]
    readinessProbe: {{tcpSocket: {{port: 8000}}, periodSeconds: 1}}
    tty: true
    securityContext: {{runAsUser: 65534}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: 8000}}]}}
"""


def serving_pid(address: str, port: int = 80) -> int:
    with socket.create_connection((address, port), WAIT_S) as connection:
        return int(connection.recv(64))


def is_restarted(pod) -> bool:
    (status,) = pod["status"]["containerStatuses"]
    return status["restartCount"] == 1 and status["ready"]


def test_a_cluster_runs_pods_across_an_agents_crash_and_leaves_nothing(pyb_factory) -> None:
    pyb = pyb_factory.in_processes(images="never", rootless_network="host").namespace()
    spec = pyb.cluster.spec
    assert spec is not None
    cluster = LocalCluster.of(spec)
    pyb.apply(WEB)
    pyb.wait("pod", "web", "Ready", timeout_s=WAIT_S)
    pyb.settle(WAIT_S)
    pid = int(pyb.logs("web"))
    address = pyb.get("service", "web")["spec"]["clusterIP"]
    assert serving_pid(address) == pid
    dns = pyb.cluster.in_namespace("kube-system").get("service", "kube-dns")["spec"]["clusterIP"]
    answer = DNSRecord.question(f"web.{pyb.namespace}.svc.cluster.local").send(dns, timeout=WAIT_S)
    assert str(DNSRecord.parse(answer).a.rdata) == address

    cluster.kill("node-1", signal.SIGSEGV)
    for status in control.statuses(spec, WAIT_S):
        has_restarted = any(each["restarts"] for each in status["processes"])
        if has_restarted and not control.unready(spec, status):
            break
    assert cluster.processes()["node-1"]["detail"] == "killed by SIGSEGV"
    assert "node-1: killed by SIGSEGV" in (spec.logs / "supervisor.log").read_text()
    pyb.settle(WAIT_S)
    assert serving_pid(address) == pid
    assert pyb.exec("web", "id", "-u") == "65534\n"
    _, terminal = pty.openpty()
    command = ("kubectl", f"--kubeconfig={pyb.kubeconfig}", "exec", "-it", "web", "--", "tty")
    assert subprocess.check_output(command, stdin=terminal, timeout=WAIT_S).startswith(b"/dev/pts/")

    os.kill(pid, signal.SIGKILL)  # the new agent is not the parent of this container's shim
    pod = pyb.wait("pod", "web", is_restarted, timeout_s=WAIT_S)
    assert pod["status"]["containerStatuses"][0]["lastState"]["terminated"]["exitCode"] == 137
    pid = serving_pid(pod["status"]["podIP"], 8000)
    assert " level=error " not in (log := (spec.logs / "node-1.log").read_text())
    assert "eviction check failed" not in log

    assert run_dir.supervised() == {spec.data_dir}
    cluster.down()
    assert run_dir.supervised() == set()
    assert wait_gone(pid, 0)
    cluster.down(purge=True)
    assert not spec.data_dir.exists()


@pytest.mark.pybernetes(images="never")
def test_services_in_the_tests_process_run_a_pod(pyb: Pyb) -> None:
    pyb.apply(WEB)
    pyb.wait("pod", "web", "Ready", timeout_s=WAIT_S)
    assert pyb.exec("web", "id", "-u") == "65534\n"


def test_envtest_stores_an_object(tmp_path: Path) -> None:
    assets = Path(run(PYBERNETES, "envtest").strip())
    with Environment(assets / "etcd", assets / "kube-apiserver", tmp_path) as plane:
        plane.start_etcd()
        plane.start_apiserver()
        assert plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": "a"}})[0] == 201
        assert (plane.stop("kube-apiserver"), plane.stop("etcd")) == (0, 0)
