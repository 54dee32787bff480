"""The demo names the cause when it cannot go on, and prints no traceback."""

import re
import shutil
import sys

import pytest

from tests.support.local_cluster import attempt
from tests.support.paths import ROOT
from tests.support.waiting import until

DEMO = (sys.executable, ROOT / "examples/demo.py")
WEB_POD = re.compile(r"guestbook-[a-z0-9]{6,}-[a-z0-9]{5}")


@pytest.mark.needs("root")
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        (("--runtime=process", "--node-cpu=10m"), "cannot be scheduled"),
        (("--runtime=fake",), "starts no programs"),
    ],
)
def test_a_wait_that_cannot_succeed_ends_with_its_cause(lab, flags, cause):
    machine = lab.add("laptop")  # it has no route out
    machine.pybernetes("up", *flags)
    result = machine.attempt(*DEMO, machine.spec.kubeconfig)
    assert result.returncode == 1
    assert cause in result.stderr
    assert "did not finish within" not in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.needs("root")
@pytest.mark.timeout(300)
def test_a_rerun_does_not_report_the_pods_of_the_failed_run(lab):
    machine = lab.add("laptop")
    machine.pybernetes("up", "--runtime=process")
    # For a cluster that it takes for a remote one, the demo builds no image.
    kubeconfig = shutil.copy(machine.spec.kubeconfig, machine.directory / "remote")
    first = machine.attempt(*DEMO, kubeconfig).stderr
    assert 'cannot pull image "python:3.14-slim"' in first
    # The demo stops at the first pod that fails. One that is still pulling needs no replacement.
    until(lambda: "ContainerCreating" not in machine.kubectl("get", "pods", "--all-namespaces"))
    second = machine.attempt(*DEMO, kubeconfig).stderr
    first_pods, second_pods = (set(WEB_POD.findall(output)) for output in (first, second))
    assert first_pods, first
    assert second_pods, second
    assert first_pods & second_pods == set()


@pytest.mark.parametrize(
    ("content", "cause"), [(None, "No such file"), ("users: []", "is no kubeconfig with")]
)
def test_an_unusable_kubeconfig_is_named(tmp_path, content, cause):
    kubeconfig = tmp_path / "kubeconfig"
    if content:
        kubeconfig.write_text(content)
    result = attempt(*DEMO, kubeconfig)
    (message,) = result.stderr.strip().splitlines()
    assert result.returncode == 1
    assert cause in message
    assert str(kubeconfig) in message
