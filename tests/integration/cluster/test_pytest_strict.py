"""Strict clusters in pytest, and its summary of the failures that Kubernetes would expose."""

import sys

import pytest

from tests.support.image_layers import archive, busybox

from .test_pytest_plugin import without_privileges

pytest_plugins = "pytester"

MARKERS = """
import pytest

def check(pyb, *, strict, images, nodes=1):
    spec = pyb.cluster.spec
    assert (spec.strict, spec.images, spec.nodes) == (strict, images, nodes)

def test_unmarked(pyb, pyb_cluster, pytestconfig):
    strict = pytestconfig.getoption("--pyb-strict")
    check(pyb, strict=strict, images="always" if strict else "never")
    assert pyb.cluster is pyb_cluster

@pytest.mark.pybernetes(strict=True)
def test_shared(pyb):
    check(pyb, strict=True, images="always")

@pytest.mark.pybernetes(strict=False)
def test_opted_out(pyb):
    check(pyb, strict=False, images="never")

@pytest.mark.pybernetes(strict=True, nodes=2, controllers="*,-deployment")
def test_dedicated(pyb):
    check(pyb, strict=True, images="always", nodes=2)
    assert pyb.cluster.spec.controllers == "*,-deployment"

@pytest.mark.pybernetes(runtime="fake")
def test_in_process(pyb, pytestconfig):
    check(pyb, strict=pytestconfig.getoption("--pyb-strict"), images="never")
    pyb.clock.advance("1s")

def test_contradictions(pyb_factory):
    with pytest.raises(ValueError, match='images="never" is not possible in a strict cluster'):
        pyb_factory(strict=True, images="never")
    with pytest.raises(ValueError, match='rootless_network="host" is not possible'):
        pyb_factory.in_processes(strict=True, rootless_network="host")

@pytest.mark.pybernetes(strict="yes")
def test_bad_value(pyb): ...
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

@pytest.mark.pybernetes(full=True)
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
@pytest.mark.parametrize("options", [(), ("--pyb-strict",)], ids=["markers", "option"])
def test_the_marker_and_the_option_choose_strict_clusters(pytester, options):
    pytester.makepyfile(test_it=MARKERS)
    run = pytester.run(*without_privileges(), sys.executable, "-m", "pytest", *options)
    run.assert_outcomes(passed=6, errors=1)
    run.stdout.fnmatch_lines(["*strict: Invalid value: 'yes': must be True or False"])
    limits = [line for line in run.stdout.lines if line.startswith("Not strict: ")]
    assert len(limits) == len({*limits}) > 0


def test_the_option_refuses_a_running_cluster_that_is_not_strict(pytester, pyb_cluster):
    pytester.makepyfile(test_it="def test_it(pyb): ...")
    run = pytester.runpytest_subprocess(
        "--pyb-strict", f"--pyb-kubeconfig={pyb_cluster.kubeconfig}"
    )
    run.assert_outcomes(errors=1)
    run.stdout.fnmatch_lines(["*start the cluster of --pyb-kubeconfig with --strict"])


@pytest.mark.parametrize("options", [(), ("-n2",)], ids=["one process", "xdist"])
def test_the_summary_lists_each_tests_events_once_and_no_test_fails(pytester, options):
    pytester.makepyfile(test_it=EVENTS)
    run = pytester.runpytest_subprocess(*options)
    run.assert_outcomes(passed=4)
    expected = [
        "=* pybernetes *=",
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
    run = pytester.runpytest_subprocess("--pyb-strict", "test_it.py")
    run.assert_outcomes(passed=3)
    messages = sorted(line.strip() for line in run.stdout.lines if line.startswith("  "))
    assert messages == ["inherited", "own 1", "own 2"]
    run.stdout.fnmatch_lines(["Not strict: *snapshot*", "*kubeconfig: cannot read the events: *"])


def test_the_option_refuses_the_hosts_network(pytester):
    run = pytester.runpytest_subprocess("--pyb-strict", "--pyb-rootless-network=host")
    assert run.ret == pytest.ExitCode.USAGE_ERROR
    run.stderr.fnmatch_lines(["*--pyb-rootless-network=host is not possible with --pyb-strict*"])


@pytest.mark.needs("busybox", "user-namespaces")
@pytest.mark.parametrize("options", [(), ("--pyb-strict",)], ids=["default", "strict"])
def test_a_replica_that_never_listens_is_named_by_why_and_in_the_summary(pytester, options):
    (pytester.path / "web.tar").write_bytes(archive("web:1", busybox()))
    pytester.makepyfile(test_it=DEAF_REPLICA)
    run = pytester.runpytest_subprocess(*options)
    run.assert_outcomes(passed=2)
    per_test = ["test_it.py::test_it*", "  * to Service web *: pod web-deaf is Ready but refuses *"]
    run.stdout.fnmatch_lines([*per_test, *per_test, "=* 2 passed*"], consecutive=True)
