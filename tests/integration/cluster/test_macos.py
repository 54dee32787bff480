"""Clusters without Linux. `make test-macos` runs more; see docs/macos.md."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import load
from pybernetes.linux.pids import wait_gone
from tests.support.waiting import until

WITHOUT_LINUX = (sys.executable, "-m", "tests.support.without_linux")
ROOT = Path(__file__).parents[3]
SAMPLE = (
    "apiserver/test_envtest.py::test_controllers_run_only_on_request_and_objects_survive_a_restart",
    "cluster/test_pytest_clock.py::test_an_hpa_scales_simulated_pods_down_after_its_window",
    "cluster/test_explore_kuttl.py::test_a_step_waits_for_an_operator_that_is_down",
)
POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  nodeSelector: {kubernetes.io/hostname: node-1}  # the test removes node-2
  containers:
  - name: web
    image: nginx
    volumeMounts:
    - {name: ca, mountPath: /ca.crt, subPath: ca.crt}
    - {name: scratch, mountPath: /a, subPath: new/directory, mountPropagation: HostToContainer}
  securityContext: {fsGroup: 1000}
  volumes:
  - {name: ca, configMap: {name: kube-root-ca.crt}}
  - {name: scratch, emptyDir: {medium: Memory}}
"""


def attempt(*arguments, **options) -> subprocess.CompletedProcess[str]:
    command = (*WITHOUT_LINUX, *map(str, arguments))
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, **options)


def output(*arguments) -> str:
    result = attempt(*arguments)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.mark.invariant
@pytest.mark.needs("kubectl")
def test_a_cluster_survives_the_loss_of_a_service_and_its_supervisor_and_a_restart(tmp_path):
    directory = tmp_path / ("longer than a socket's path " * 4).strip()
    target = f"--data-dir={directory}"

    def kubectl(*arguments, **options):
        command = ("kubectl", f"--kubeconfig={directory}/kubeconfig", *arguments)
        return subprocess.check_output(command, text=True, **options)

    def store(*keys):
        first = json.loads(output("pybernetes", "status", target, "--json"))["processes"][0]
        return [first[key] for key in keys]

    try:
        output("pybernetes", "up", target, "--runtime=fake", "--nodes=2", f"--owner={os.getpid()}")
        run = load(directory).run
        assert str(directory) in output("pybernetes", "list")
        kubectl("apply", "--filename=-", input=POD)
        kubectl("wait", "pod/web", "--for=condition=Ready", "--timeout=60s")
        assert kubectl("exec", "web", "--", "hello") == "hello\n"
        summary = kubectl("get", "--raw=/api/v1/nodes/node-2/proxy/stats/summary")
        assert json.loads(summary)["node"]["memory"]["availableBytes"] > 0
        os.kill(*store("pid"), signal.SIGKILL)
        until(lambda: store("state", "detail"), ["ready", "killed by SIGKILL"])
        supervisor = run_dir.supervisor_pid(run)
        os.kill(supervisor, signal.SIGKILL)
        assert wait_gone(supervisor, 30)
        output("pybernetes", "up", target)
        output("pybernetes", "down", target)
        output("pybernetes", "up", target, "--nodes=1")
        assert kubectl("get", "pods", "--output=name") == "pod/web\n"
        assert "event=starting" in output("pybernetes", "logs", target, "store-1")
    finally:
        output("pybernetes", "down", target, "--purge")
    assert not directory.exists()


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ("up --runtime fake --ingress 8080,8443", "--ingress"),
        ("up --runtime fake --transport grpcio", "--transport grpcio"),
        ("up --runtime fake --multi-machine", "--multi-machine"),
        ("up --strict", "running real pods"),
        ("save file", "`pybernetes save`"),
    ],
)
def test_what_needs_linux_is_refused_before_anything_is_written(tmp_path, arguments, cause):
    result = attempt("pybernetes", *arguments.split(), env={"PYBERNETES_DATA_DIR": str(tmp_path)})
    assert result.stderr.startswith(f"pybernetes: {cause} needs Linux, and this is darwin; ")
    assert result.stderr.endswith("`pybernetes up --in-docker`\n")
    assert (result.returncode, list(tmp_path.iterdir())) == (1, [])


def test_a_strict_cluster_has_fake_pods(tmp_path):
    target = f"--data-dir={tmp_path}"
    try:
        output("pybernetes", "up", target, "--runtime=fake", "--strict", f"--owner={os.getpid()}")
        assert json.loads(output("pybernetes", "status", target, "--json"))["strict"]
    finally:
        output("pybernetes", "down", target, "--purge")


def test_the_imitation_refuses_linux_in_a_child_with_an_empty_environment(tmp_path):
    (tmp_path / "child.py").write_text(CHILD)
    command = [sys.executable, f"{tmp_path}/child.py"]
    (tmp_path / "parent.py").write_text(f"import subprocess; subprocess.run({command}, env={{}})")
    result = attempt("parent", env={"PYTHONPATH": str(tmp_path)})
    assert (result.stdout, result.stderr) == ("darwin 256 []\n", "")


CHILD = """
import os, resource, socket, sys

allowed = []
for code in (
    "open('/proc/self/stat')",
    "os.pidfd_open",
    "tcp.bind(('127.0.0.2', 0))",
    "tcp.setsockopt(socket.IPPROTO_IP, 15, 1)",
    "unix.bind('\\\\0pybernetes-imitation')",
    "socket.socketpair(type=socket.SOCK_SEQPACKET)",
    "resource.setrlimit(resource.RLIMIT_NOFILE, (20_000, 20_000))",
):
    with socket.socket() as tcp, socket.socket(socket.AF_UNIX) as unix:
        try:
            eval(code)
            allowed.append(code)
        except (AssertionError, AttributeError, OSError, ValueError):
            pass
print(sys.platform, resource.getrlimit(resource.RLIMIT_NOFILE)[0], allowed)
"""


@pytest.mark.needs("kubectl")
def test_a_sample_of_the_tests_of_envtest_the_fixtures_and_explore_passes(tmp_path):
    listed = (f"tests/integration/{each}" for each in SAMPLE)
    summary = output("pytest", "-q", "-m", "", f"--basetemp={tmp_path}/t", *listed)
    assert f"{len(SAMPLE)} passed" in summary
