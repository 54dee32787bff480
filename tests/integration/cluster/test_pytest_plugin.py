"""The `pyb`, `pyb_cluster` and `pyb_factory` fixtures, run without root privileges."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from pybernetes.linux.pids import wait_gone
from pybernetes.operations.in_docker.container import Container
from tests.support.image_layers import archive, busybox

pytest_plugins = "pytester"


SETTINGS = """
[pytest]
asyncio_mode = auto
asyncio_default_fixture_loop_scope = function
filterwarnings = error
"""
WEB = """
WEB = '''
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: python:3.14-slim
          command: [python3, -u, -m, http.server, --bind, $(POD_IP), "8080"]
          env: [{name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}
'''
"""
RUN = """
import subprocess
import urllib.request

import pytest
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.errors import NotFound
from pybernetes.pytest import CommandError, Pyb


def check(pyb):
    pyb.apply(WEB)
    pyb.settle()
    (pod,) = pyb.list(Pod, "app=web")
    assert pod.status.phase == "Running"
    name = pod.metadata.name
    urllib.request.urlopen(f"http://{pyb.address('web', 'http')}/").close()
    assert "GET / HTTP" in pyb.logs(name)
    assert pyb.exec(name, "cat", stdin="hello") == "hello"
    with pytest.raises(CommandError) as failed:
        pyb.exec(name, "sh", "-c", "echo oh >&2; exit 3")
    assert (failed.value.code, failed.value.stderr) == (3, "oh\\n")
    pyb.delete("deploy", "web")
    pyb.wait(Pod, name, "delete")
    with pytest.raises(NotFound, match='pods "web'):
        pyb.get("pod", name)


@pytest.mark.pybernetes(full=False)
def test_a_shared_cluster(pyb: Pyb):
    check(pyb)


@pytest.mark.pybernetes(images="never")
def test_a_cluster_of_its_own(pyb: Pyb):
    check(pyb)


@pytest.mark.pybernetes(nodes=0, controllers=())
async def test_nothing_but_an_api_server(pyb: Pyb):
    await pyb.aio.apply(WEB)
    await pyb.aio.settle()
    assert await pyb.aio.list("replicasets") == await pyb.aio.list(Node) == []


def test_two_clusters_at_once(pyb_factory):
    with pyb_factory(nodes=0) as one, pyb_factory(nodes=0) as other:
        with one.namespace() as here, other.namespace() as there:
            here.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}})
            assert len(there.list("namespaces")) == len(here.list("namespaces"))
            assert "a" not in [each["metadata"]["name"] for each in there.list("configmaps")]


CRD = '''
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: %s
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: a}}
'''


@pytest.mark.parametrize("scope", ["Namespaced", "Namespaced", "Cluster"] * 3)
def test_a_crd_in_each_test(pyb: Pyb, scope):
    pyb.apply(CRD % scope)
    assert [each["metadata"]["name"] for each in pyb.list("widgets")] == ["a"]


@pytest.mark.pybernetes(full=False)
def test_what_never_comes(pyb: Pyb):
    pyb.cluster.kill("proxy")
    pyb.apply(WEB.replace("python3", "no-such-program"))
    pyb.wait("deployment", "web", "Available", timeout_s=2)
"""


def without_privileges() -> tuple[str, ...]:
    """Return a command prefix that drops all capabilities."""
    if os.getuid() != 0:
        return ()
    return ("setpriv", "--inh-caps=-all", "--bounding-set=-all", "--no-new-privs")


def test_fixtures_work_rootless(pytester: pytest.Pytester) -> None:
    (pytester.path / "pytest.ini").write_text(SETTINGS)
    (pytester.path / "test_it.py").write_text(WEB + RUN)
    run = pytester.run(*without_privileges(), sys.executable, "-m", "pytest", "--pyb-failures=left")
    run.assert_outcomes(passed=13, failed=1)
    run.stdout.fnmatch_lines(
        [
            "*AssertionError: Deployment web in namespace test-what-never-comes-*:"
            " not Available after 2 s: Available is False",
            "*  - type: Available",
            "*  Warning Failed Pod/web-*: Error: failed to start container: *no-such-program*",
            "Objects, events and logs: left/*",
        ]
    )
    assert "Last exit of proxy: killed by SIGKILL" in run.stdout.lines
    (failure_dir,) = (pytester.path / "left").iterdir()
    assert {"events.txt", "objects.yaml"} < {each.name for each in failure_dir.iterdir()}


@pytest.mark.invariant
def test_killed_pytest_run_leaks_no_processes(pytester: pytest.Pytester) -> None:
    (pytester.path / "test_it.py").write_text(
        "def test_it(pyb_cluster):\n    print(pyb_cluster.spec.run, flush=True)\n    input()\n"
    )
    command = (*without_privileges(), sys.executable, "-m", "pytest", "-qs")
    with subprocess.Popen(
        command, cwd=pytester.path, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as run:
        assert run.stdout is not None
        directory = Path(next(line for line in run.stdout if line.startswith("/")).strip())
        supervisor = run_dir.supervisor_pid(directory)
        run.send_signal(signal.SIGKILL)
    assert supervisor is not None
    assert wait_gone(supervisor, 20)
    assert run_dir.running_pids(directory) == {}


@pytest.mark.core
def test_an_unknown_marker_argument_prints_the_usage(pytester: pytest.Pytester) -> None:
    (pytester.path / "test_it.py").write_text(
        "import pytest\n@pytest.mark.pybernetes(node=1)\ndef test_it(pyb): ...\n"
    )
    run = pytester.runpytest_subprocess()
    run.assert_outcomes(errors=1)
    run.stdout.fnmatch_lines(["*pytest.mark.pybernetes does not take node; usage: pybernetes(*"])


LOAD = """
import pytest

@pytest.mark.pybernetes(nodes=2)
def test_dedicated(pyb):
    pyb.load("app.tar")
    container = {"name": "a", "image": "app:1", "command": ["/bin/cat", "/etc/resolv.conf"]}
    spec = {"containers": [container], "restartPolicy": "Never", "nodeName": "node-2"}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec})
    pyb.wait("pod", "a", "jsonpath={.status.phase}=Succeeded", timeout_s=120)
    assert pyb.cluster.spec.dns_address in pyb.logs("a")
    with pytest.raises(Exception, match="missing.tar is neither a file nor"):
        pyb.load("missing.tar")

@pytest.mark.pybernetes(runtime="fake")
def test_without_images(pyb):
    with pytest.raises(ValueError, match="uses no images; remove"):
        pyb.load("app.tar")
"""


@pytest.mark.needs("busybox", "user-namespaces")
def test_only_a_cluster_with_images_loads_one(pytester: pytest.Pytester) -> None:
    (pytester.path / "app.tar").write_bytes(archive("app:1", busybox()))
    (pytester.path / "test_it.py").write_text(LOAD)
    run = pytester.runpytest_subprocess()
    run.assert_outcomes(passed=2)


BUILD = """
import pathlib, pytest

@pytest.mark.parametrize("edit", ["second", "third"])
def test_it(pyb, edit):
    pyb.kubectl("run", "a", "--image=" + pyb.build("app", build_args={"A": "1"}), "--restart=Never")
    pyb.wait("pod", "a", "jsonpath={.status.phase}=Succeeded", timeout_s=120)
    assert pyb.logs("a") == "first 1"
    pathlib.Path("app/message").write_text(edit)
    with pytest.raises(Exception, match="(?s)why.*Dockerfile:6: RUN: the command exited"):
        pyb.build("app", build_args={"A": "2"})
"""


@pytest.mark.needs("busybox", "kubectl", "user-namespaces")
def test_an_image_is_built_once_for_all_tests(pytester: pytest.Pytester) -> None:
    (app := pytester.mkdir("app")).joinpath("files.tar").write_bytes(busybox())
    (app / "message").write_text("first")
    (app / "Dockerfile").write_text(
        "FROM scratch\nADD files.tar /\nCOPY message /\nARG A\nENV A=$A\n"
        'RUN echo wh"y"; [ $A = 1 ]\nCMD cat message; echo -n " $A"\n'
    )
    (pytester.path / "test_it.py").write_text(BUILD)
    pytester.runpytest_subprocess().assert_outcomes(passed=2)


@pytest.mark.quick
def test_importing_the_plugin_loads_no_other_pybernetes_module() -> None:
    script = "import sys, pybernetes.pytest.plugin; print(*sorted(sys.modules))"
    result = subprocess.run(
        (sys.executable, "-c", script), capture_output=True, text=True, check=True
    )
    loaded = [name for name in result.stdout.split() if name.startswith("pybernetes")]
    assert loaded == ["pybernetes", "pybernetes.pytest", "pybernetes.pytest.plugin"]
    assert "asyncio" not in result.stdout.split()


ON_WINDOWS = """
import sys
sys.modules.update(fcntl=None, resource=None, uvloop=None)

def pytest_runtest_setup():
    sys.platform = "win32"

def pytest_runtest_teardown():
    sys.platform = "linux"
"""


def test_on_windows_only_tests_with_fixtures_fail(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makepyfile(windows=ON_WINDOWS, test_it="def test_a(): ...\ndef test_b(pyb): ...")
    run = pytester.runpytest_subprocess("-pwindows", "-ppybernetes.pytest.plugin", "-Werror")
    run.assert_outcomes(passed=1, errors=1)
    run.stdout.fnmatch_lines(["Pybernetes does not run on Windows; run pytest in WSL 2"])


ON_MACOS = """
from urllib.request import urlopen

import pytest
from pybernetes.pytest import Pyb


def test_the_shared_cluster(pyb: Pyb):
    pyb.apply(WEB.replace("port: 80,", "port: 8000,"))
    assert (address := pyb.address("web")).startswith("127.0.0.1:")
    with urlopen(f"http://{address}/") as response:
        assert b"Directory listing" in response.read()
    name = pyb.list("pods")[0]["metadata"]["name"]
    assert pyb.exec(name, "cat", stdin="hello") == "hello"
    assert "Serving HTTP" in pyb.logs(name)
    assert pyb.kubeconfig_of("reader").exists()


def test_a_failed_wait(pyb: Pyb):
    pyb.wait("pod", "none", "create", timeout_s=0.1)


@pytest.mark.pybernetes(runtime="process")
def test_a_dedicated_cluster(pyb: Pyb): ...
"""


def test_a_cluster_in_docker_can_be_used_without_linux(pytester, small_cluster, monkeypatch):
    """The shared cluster replaces the one in Docker; a fake `docker exec` runs commands on the
    host.
    """
    docker = pytester.path / "docker"
    docker.write_text(f'#!/bin/sh\nshift 4\nexec {sys.executable} -E "$@"\n')
    docker.chmod(0o755)
    monkeypatch.setenv("PATH", str(pytester.path), prepend=os.pathsep)
    monkeypatch.setenv("PYBERNETES_DATA_DIR", str(small_cluster.data_dir))
    Container(pytester.path / "data", "name").save()
    shutil.copy(small_cluster.kubeconfig, pytester.path / "data")
    (pytester.path / "test_it.py").write_text(WEB + ON_MACOS)
    command = (sys.executable, "-m", "tests.support.without_linux", "pytest")
    run = pytester.run(*command, "--pyb-kubeconfig=data/kubeconfig")
    run.assert_outcomes(passed=1, failed=1, errors=1)
    run.stdout.fnmatch_lines(["*process* needs Linux*--in-docker*", "Objects, events and logs: *"])
    run.stdout.no_fnmatch_line("*No diagnosis*")
