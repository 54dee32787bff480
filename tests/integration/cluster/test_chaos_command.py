"""`pybernetes chaos` against an application, and its faults on demand."""

import json
import re
import shlex
import signal
import subprocess
from contextlib import contextmanager

import pytest

from pybernetes.component import fault_directory
from pybernetes.operations.faults import node_faults, service_faults
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, failing, run, running
from tests.support.python_image import IMAGE, provide_python_image
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.needs("kubectl", "root")]

SERVER = """
import http.server, signal, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A cluster with one web server, on node-2."""
    container = {
        "name": "web",
        "image": IMAGE,
        "command": ["python3", "-c", SERVER],
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
    }
    template = {
        "metadata": {"labels": {"app": "web"}},
        "spec": {"nodeName": "node-2", "containers": [container]},
    }
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    web = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "web"}}
    directory = tmp_path_factory.mktemp("chaos") / "cluster"
    with running(LocalCluster(directory, nodes=3, runtime="process")) as cluster:
        provide_python_image(cluster)
        cluster.kubectl("apply", "-f-", stdin=json.dumps(web | {"spec": spec}))
        cluster.kubectl("create", "service", "clusterip", "web", "--tcp=8080")
        cluster.kubectl("rollout", "status", "statefulset/web")
        cluster.settle()
        yield cluster


def chaos(cluster, *arguments):
    return ("chaos", f"--data-dir={cluster.data_dir}", *arguments)


def url_flag(cluster):
    address = cluster.kubectl_json("get", "service", "web")["spec"]["clusterIP"]
    return f"--url=http://{address}:8080"


def active_faults(cluster):
    return [fault.describe() for fault in fault_directory.read(cluster.spec.faults).faults]


@contextmanager
def interrupted_at(marker, arguments, signal_number):
    """Run a command until it prints the marker, run the block, and then send it a signal."""
    command = ["env", "--default-signal=INT", PYBERNETES, *arguments]  # background jobs ignore it
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any(marker in line for line in process.stdout)
            yield process
        finally:
            process.send_signal(signal_number)
            process.communicate()


def test_an_application_holds_while_another_node_fails(cluster):
    flags = ("--seconds=1", "--faults=pause", "--nodes=node-3", "--max-failed=0", url_flag(cluster))
    output = run(PYBERNETES, *chaos(cluster, *flags, "--check=kubectl get pod web-0"))
    assert "pause node-3" in output
    assert output.endswith("The application held.\nNot tested: pause for 357 s.\n")


def test_the_report_names_the_fault_and_its_command_repeats_the_run(cluster):
    flags = ("--seconds=1", "--faults=kill-pod", "--pods=app in (web)", "--max-failed=0")
    first = attempt(PYBERNETES, *chaos(cluster, *flags, url_flag(cluster)))
    _, *arguments = shlex.split(first.stdout.splitlines()[-1])
    for result in (first, attempt(PYBERNETES, *arguments)):
        assert result.returncode == 3, result
        assert "It broke during: kill pod web-0, at 0.5 s" in result.stdout


def test_a_check_sees_the_restart_after_a_power_loss(cluster):
    check = "--check=kubectl get pod web-0 -o json | grep '\"restartCount\": 0'"
    flags = ("--seconds=1", "--faults=stop", "--nodes=node-2", check)
    result = attempt(PYBERNETES, *chaos(cluster, *flags))
    assert result.returncode == 3, result
    assert re.search(r"It broke \w+: stop node-2 for 0.5 s", result.stdout)
    cluster.kubectl("rollout", "status", "statefulset/web")


@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_run_heals_its_own_faults_only(cluster, signal_number):
    node_faults.isolate(cluster.spec, ["node-1"], peers=["control-plane"])
    try:
        arguments = chaos(cluster, "--faults=pause", "--node-seconds=50", "--seed=3")
        with interrupted_at(" s  pause", arguments, signal_number) as process:
            assert len(active_faults(cluster)) == 2
        assert process.returncode == 130
        assert active_faults(cluster) == ["node-1 is isolated from the control plane"]
    finally:
        node_faults.heal(cluster.spec)
    cluster.kubectl("wait", "nodes", "--all", "--for=condition=Ready")


def test_a_process_that_somebody_has_paused_stays_paused(cluster):
    service_faults.pause(cluster.spec, "scheduler")
    try:
        output = run(PYBERNETES, *chaos(cluster, "--seconds=0.1", "--targets=scheduler"))
        assert "skipped, scheduler is paused" in output
        assert "scheduler is paused" in failing(*chaos(cluster, "freeze", "scheduler"))
    finally:
        service_faults.thaw(cluster.spec, "scheduler")


def test_a_run_that_cannot_work_breaks_nothing(cluster):
    pod = {"spec": {"nodeName": "node-3", "terminationGracePeriodSeconds": 1}}
    flags = ("--image=shell:1", f"--overrides={json.dumps(pod)}", "--command", "--", "sleep", "900")
    cluster.kubectl("run", "bare", *flags)
    cluster.kubectl("wait", "pod/bare", "--for=condition=Ready")
    remote = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "remote"}}
    remote["status"] = {"conditions": [{"type": "Ready", "status": "True"}]}
    cluster.kubectl("create", "-f-", stdin=json.dumps(remote))
    pids = {name: process["pid"] for name, process in cluster.processes().items()}
    for flags, message in (
        (("--faults=kill,isolate", "--nodes=remote"), "on that node's machine"),
        (("--faults=kill,kill-pod", "--pods=app=wbe"), '"default" matches app=wbe'),
        (("--faults=kill,kill-pod", "--pods=run=bare"), "the pod bare has no owner"),
        (("--check=echo no leader; false",), "before any fault: exited with 1\nno leader"),
    ):
        assert message in failing(*chaos(cluster, *flags))
    assert {name: process["pid"] for name, process in cluster.processes().items()} == pids
    cluster.kubectl("delete", "pod/bare", "node/remote")


def test_one_process_is_killed_or_frozen_on_demand(cluster):
    def scheduler():
        return cluster.processes()["scheduler"]

    old_pid = scheduler()["pid"]
    assert f"(pid {old_pid})" in run(PYBERNETES, *chaos(cluster, "kill", "scheduler"))
    until(lambda: scheduler()["pid"] != old_pid and scheduler()["state"] == "ready")
    new_pid = scheduler()["pid"]
    with interrupted_at("Froze", chaos(cluster, "freeze", "scheduler"), signal.SIGINT) as process:
        until(lambda: scheduler()["state"] == "paused")
    assert process.returncode == 0
    until(lambda: scheduler()["state"] == "ready")
    assert scheduler()["pid"] == new_pid
    assert "Thawed" in run(PYBERNETES, *chaos(cluster, "freeze", "proxy", "--seconds=0.1"))
    assert "the processes of this cluster" in failing(*chaos(cluster, "kill", "api"))
    assert attempt(PYBERNETES, *chaos(cluster, "--seed=1", "kill", "proxy")).returncode == 2
