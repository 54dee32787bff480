"""The demo causes no event about connections that fail, or that would fail on Kubernetes."""

import sys

import pytest

from pybernetes.contracts import forgiven
from tests.support.image_layers import archive
from tests.support.local_cluster import run
from tests.support.paths import ROOT
from tests.support.python_image import ENV, IMAGE, python_layer
from tests.support.rootless_user import rootless_user

pytestmark = [pytest.mark.needs("kubectl", "busybox"), pytest.mark.timeout(400)]


@pytest.mark.parametrize(
    ("flag", "power_cut"),
    [
        ("--full", "its pods have been replaced, and 3 pods answer"),
        ("--strict", "Skipped: like Kubernetes, a strict cluster waits"),
    ],
    ids=["full", "strict"],
)
def test_the_demo_is_sound(flag, power_cut):
    with rootless_user() as user:
        user.up(flag, "--nodes=2")
        user.load(archive(IMAGE, python_layer(), Env=list(ENV)))
        kubeconfig = user.spec.kubeconfig
        demo = (sys.executable, ROOT / "examples/demo.py", kubeconfig)
        output = run(*demo, prefix=user.prefix, timeout_s=240)
        events = run("kubectl", f"--kubeconfig={kubeconfig}", "get", "events", "--all-namespaces")
    assert power_cut in output, output
    assert "The guestbook stays at" in output
    lines = events.splitlines()
    assert [line for line in lines if set(line.split()) & set(forgiven.REASONS)] == []
