"""The demo causes no event about connections that fail."""

import sys

import pytest

from pybernetes.cluster import node_timeouts
from pybernetes.contracts import forgiven
from tests.support.local_cluster import run
from tests.support.paths import ROOT
from tests.support.rootless_user import rootless_user

pytestmark = [pytest.mark.needs("kubectl", "busybox"), pytest.mark.timeout(400)]


def test_the_demo_is_sound(monkeypatch):
    monkeypatch.setenv(node_timeouts.GRACE_VARIABLE, "8")
    monkeypatch.setenv(node_timeouts.TOLERATION_VARIABLE, "5")
    with rootless_user() as user:
        user.up("--nodes=2")
        kubeconfig = user.spec.kubeconfig
        demo = (sys.executable, ROOT / "examples/demo.py", kubeconfig)
        output = run(*demo, prefix=user.prefix, timeout_s=240)
        events = run("kubectl", f"--kubeconfig={kubeconfig}", "get", "events", "--all-namespaces")
    assert "it builds an image from this machine's Python" in output
    assert "its pods have been replaced, and 3 pods answer" in output, output
    assert "The guestbook stays at" in output
    lines = events.splitlines()
    assert [line for line in lines if set(line.split()) & set(forgiven.REASONS)] == []
