"""The demo names the cause when it cannot go on, and prints no traceback."""

import sys

import pytest

from tests.support.local_cluster import attempt
from tests.support.paths import ROOT

DEMO = (sys.executable, ROOT / "examples/demo.py")


@pytest.mark.needs("root")
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        (("--runtime=process", "--images=always"), 'cannot pull image "python:3.11-slim"'),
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
