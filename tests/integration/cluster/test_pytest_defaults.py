"""The clusters that pytest's markers choose, their images, and the summary of failures."""

import re
import sys

import pytest

from tests.support.image_layers import Entry, archive, busybox, layer

from .test_pytest_plugin import without_privileges

pytest_plugins = "pytester"

MARKERS = """
import pytest

def settings(pyb):
    spec = pyb.cluster.spec
    return spec.strict, spec.images, spec.rootless_network, spec.nodes

def test_unmarked(pyb, pyb_cluster):
    assert settings(pyb) == (True, "always", "isolated", 1)
    assert pyb.cluster is pyb_cluster

@pytest.mark.pybernetes(strict=True, full=True)
def test_names_of_the_default(pyb, pyb_cluster):
    assert pyb.cluster is pyb_cluster

@pytest.mark.pybernetes(strict=False)
def test_short_waits(pyb):
    assert settings(pyb) == (False, "always", "isolated", 1)

@pytest.mark.pybernetes(full=False)
def test_host_programs(pyb):
    assert settings(pyb) == (True, "never", "host", 1)

@pytest.mark.pybernetes(nodes=2, controllers="*,-deployment")
def test_dedicated(pyb):
    assert settings(pyb) == (True, "always", "isolated", 2)
    assert pyb.cluster.spec.controllers == "*,-deployment"

@pytest.mark.parametrize(
    "_",
    [
        pytest.param("fake", marks=pytest.mark.pybernetes(runtime="fake")),
        pytest.param("never", marks=pytest.mark.pybernetes(images="never")),
        pytest.param("not full", marks=pytest.mark.pybernetes(full=False, isolation="cluster")),
    ],
)
def test_in_process(pyb, _):
    assert pyb.cluster.spec.strict
    pyb.clock.advance("1s")
"""

MERGED = """
import pytest

pytestmark = pytest.mark.pybernetes(runtime="fake", strict=False, nodes=3, full=True)

@pytest.mark.pybernetes(nodes=2, node_cpu=1, kubernetes_version="1.33")
class TestInClass:
    @pytest.mark.pybernetes(node_cpu=4, images="never")
    def test_the_closest_marker_wins(self, pyb):
        spec = pyb.cluster.spec
        assert (spec.runtime, spec.strict, spec.nodes) == ("fake", False, 2)
        assert (spec.node_cpu, spec.images, spec.kubernetes_version) == ("4", "never", "1.33")

def test_shared_cluster(pyb, pyb_cluster): ...

def test_only_the_factory(pyb_factory): ...

def test_no_cluster(): ...

@pytest.mark.pybernetes(strict="yes")
def test_bad_value(pyb): ...

@pytest.mark.pybernetes(full=True, images="never")
def test_contradiction(pyb): ...
"""

IMAGES = """
import os, pathlib, shutil
import pytest

forks = []
os.register_at_fork(before=lambda: forks.append(1))

def read(pyb, image, path):
    name = image.partition(":")[0]
    pyb.kubectl("run", name, "--image", image, "--restart=Never", "--", "/bin/busybox", "cat", path)
    pyb.wait("pod", name, "jsonpath={.status.phase}=Succeeded", timeout_s=120)
    return pyb.logs(name)

def test_running_and_later_clusters_get_the_images(pyb, pyb_factory):
    with pyb_factory() as first:
        first.namespace().build("app", tag="built:1")
        first.namespace().load("loaded.tar")
    shutil.rmtree("app")
    pathlib.Path("loaded.tar").unlink()
    with pyb_factory() as later, pyb_factory(images="auto") as in_process:
        for namespace in (pyb, later.namespace(), in_process.namespace()):
            assert read(namespace, "built:1", "/text") == "built"
            assert read(namespace, "loaded:1", "/text") == "loaded"
    assert forks == []
"""

EVENTS = """
import pytest

def record(pyb, message, reason="FailureForgiven"):
    pyb.apply({
        "apiVersion": "v1", "kind": "Event", "metadata": {"generateName": "web."},
        "involvedObject": {"kind": "Service", "name": "web", "namespace": pyb.namespace},
        "type": "Warning", "reason": reason, "message": message,
    })

def test_shared(pyb):
    record(pyb, "in the shared cluster")

def test_sound(pyb):
    record(pyb, "unrelated", reason="BackOff")

@pytest.mark.pybernetes(nodes=0)
def test_dedicated(pyb):
    record(pyb.cluster.in_namespace("default"), "in a dedicated one", reason="ConnectionsFailed")

def test_factory(pyb_factory):
    with pyb_factory(nodes=0) as cluster, cluster.namespace() as pyb:
        for number in range(7):
            record(pyb, f"number {number}")
"""

SNAPSHOT = """
import pytest
from test_events import record

@pytest.fixture(scope="module")
def prepared(pyb_factory):
    with pyb_factory(nodes=0, runtime="fake", strict=False) as cluster:
        pyb = cluster.in_namespace("default")
        record(pyb, "inherited")
        return pyb.snapshot()

@pytest.mark.pybernetes(snapshot="prepared")
@pytest.mark.parametrize("number", [1, 2])
def test_copy(pyb, number):
    record(pyb, f"own {number}")

def test_lost_kubeconfig(pyb_factory):
    cluster = pyb_factory(nodes=0, runtime="fake")
    cluster.kubeconfig.unlink()
    cluster.close()
    assert cluster.is_closed
"""

DEAF_REPLICA = """
import contextlib, subprocess, sys, urllib.request
import pytest

def pod(name, *command, **fields):
    container = {"name": "web", "image": "web:1", "command": ["/bin/busybox", *command], **fields}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    metadata = {"name": name, "labels": {"app": "web"}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}

@pytest.mark.parametrize("asks_why", [False, True])
def test_it(pyb, asks_why):
    pyb.load("web.tar")
    probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}
    pyb.apply(pod("web-good", "httpd", "-f", "-p", "8080", readinessProbe=probe))
    pyb.apply(pod("web-deaf", "sleep", "900"))
    spec = {"selector": {"app": "web"}, "ports": [{"port": 8080}]}
    pyb.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec})
    for name in ("web-good", "web-deaf"):
        pyb.wait("pod", name, "Ready", timeout_s=120)
    pyb.settle()
    url = f"http://{pyb.address('web')}/"
    for _ in range(30):
        with contextlib.suppress(OSError):
            urllib.request.urlopen(url).close()
    if asks_why:  # otherwise the test ends before the proxy has recorded its event
        pyb.settle()
        why = (sys.executable, "-m", "pybernetes", "why", f"--kubeconfig={pyb.kubeconfig}")
        for subject in ("service/web", "pod/web-deaf", "pod/web-good"):
            output = subprocess.check_output((*why, subject), text=True)
            assert ("pod web-deaf is Ready" in output) == (subject != "pod/web-good")
"""


@pytest.mark.needs("setpriv", "user-namespaces")
def test_the_default_cluster_needs_no_marker_and_each_exception_does(pytester):
    pytester.makepyfile(test_it=MARKERS)
    run = pytester.run(*without_privileges(), sys.executable, "-m", "pytest")
    run.assert_outcomes(passed=8)
    limits = [line for line in run.stdout.lines if line.startswith("Not strict: ")]
    assert len(limits) == len({*limits}) > 0
    assert [line for line in limits if re.search(r"pybernetes\S* (up|down)", line)] == []
    run.stdout.fnmatch_lines(["Not strict: *share the host's network. Fix: remove full=False *"])


@pytest.mark.core
def test_markers_are_merged_and_none_is_ignored(pytester):
    pytester.makepyfile(test_it=MERGED)
    run = pytester.runpytest_subprocess("--pyb-strict")
    run.assert_outcomes(passed=2, errors=4)
    run.stdout.fnmatch_lines(
        [
            "*runtime, strict, nodes: Forbidden: pyb_cluster lasts for the whole session*",
            "*runtime, strict, nodes: Forbidden: the marker configures `pyb`*",
            "*strict: Invalid value: 'yes': must be True or False",
            '*images: Forbidden: "never" contradicts full=True',
        ]
    )


def test_a_running_cluster_must_have_the_settings_of_the_marker(pytester, pyb_cluster):
    test = "import pytest\n@pytest.mark.pybernetes(strict=False)\ndef test_it(pyb): ..."
    pytester.makepyfile(test_it=test)
    run = pytester.runpytest_subprocess(f"--pyb-kubeconfig={pyb_cluster.kubeconfig}")
    run.assert_outcomes(errors=1)
    run.stdout.fnmatch_lines(["*the cluster of --pyb-kubeconfig has strict=True"])


@pytest.mark.needs("busybox", "kubectl", "setpriv", "user-namespaces")
@pytest.mark.timeout(400)
@pytest.mark.parametrize("is_rootless", [False, True], ids=["this user", "rootless"])
@pytest.mark.parametrize("store", ["shared", "private"])
def test_each_cluster_has_the_images_of_the_run_and_nothing_forks(
    pytester, monkeypatch, is_rootless, store
):
    shared_store = str(pytester.path / "store")
    monkeypatch.setenv("PYBERNETES_IMAGE_STORE", shared_store if store == "shared" else store)
    context = pytester.mkdir("app")
    (context / "box.tar").write_bytes(busybox())
    (context / "text").write_text("built")
    (context / "Dockerfile").write_text("FROM scratch\nADD box.tar text /\n")
    loaded = archive("loaded:1", busybox(), layer(Entry("text", b"loaded")))
    (pytester.path / "loaded.tar").write_bytes(loaded)
    pytester.makepyfile(test_it=IMAGES)
    prefix = without_privileges() if is_rootless else ()
    pytester.run(*prefix, sys.executable, "-m", "pytest").assert_outcomes(passed=1)


@pytest.mark.parametrize("program", ["helm", "kubectl"])
def test_a_missing_program_fails_the_test(pyb, monkeypatch, tmp_path, program):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(pytest.fail.Exception, match=f"{program}, which is not on the PATH"):
        getattr(pyb, program)("version")


@pytest.mark.parametrize("options", [(), ("-n2",)], ids=["one process", "xdist"])
def test_the_summary_lists_each_tests_events_once_and_no_test_fails(pytester, options):
    pytester.makepyfile(test_it=EVENTS)
    run = pytester.runpytest_subprocess(*options)
    run.assert_outcomes(passed=4)
    expected = [
        "These failures happen on Kubernetes*",
        "test_it.py::test_dedicated",
        "  in a dedicated one",
        "test_it.py::test_factory",
        *(f"  number {number}" for number in (6, 5, 4, 3, 2)),
        "  and 2 more",
        "test_it.py::test_shared",
        "  in the shared cluster",
        "=* 4 passed*",
    ]
    run.stdout.fnmatch_lines(expected, consecutive=True)


def test_a_snapshots_events_are_listed_once_and_unreadable_events_fail_no_test(pytester):
    pytester.makepyfile(test_events=EVENTS, test_it=SNAPSHOT)
    run = pytester.runpytest_subprocess("test_it.py")
    run.assert_outcomes(passed=3)
    messages = sorted(line.strip() for line in run.stdout.lines if line.startswith("  "))
    assert messages == ["inherited", "own 1", "own 2"]
    run.stdout.fnmatch_lines(["Not strict: *snapshot*", "*kubeconfig: cannot read the events: *"])


@pytest.mark.needs("busybox", "user-namespaces")
def test_a_replica_that_never_listens_is_named_by_why_and_in_the_summary(pytester):
    (pytester.path / "web.tar").write_bytes(archive("web:1", busybox()))
    pytester.makepyfile(test_it=DEAF_REPLICA)
    run = pytester.runpytest_subprocess()
    run.assert_outcomes(passed=2)
    per_test = ["test_it.py::test_it*", "  * to Service web *: pod web-deaf is Ready but refuses *"]
    run.stdout.fnmatch_lines([*per_test, *per_test, "=* 2 passed*"], consecutive=True)
