"""`pyb.faults` and `pyb.requests`, with operators that use kopf, kr8s and the official client."""

import sys
from pathlib import Path

import pytest

from pybernetes.pytest import Pyb, plugin
from tests.support.waiting import until

COPIER = """
import kopf, kr8s.objects, kubernetes

kubernetes.config.load_kube_config()


@kopf.on.startup()
def configure(settings, **_):
    settings.posting.enabled = False


@kopf.on.event("configmaps", labels={"copy": "yes"})
def copy(name, namespace, **_):
    if not kr8s.objects.Secret({"metadata": {"name": name, "namespace": namespace}}).exists():
        secret = {"metadata": {"name": name}}
        kubernetes.client.CoreV1Api().create_namespaced_secret(namespace, secret)
"""


def original(name: str) -> dict[str, object]:
    metadata = {"name": name, "labels": {"copy": "yes"}}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}


def test_an_operator_makes_up_for_a_failure_when_its_watch_expires(
    pyb: Pyb, tmp_path: Path
) -> None:
    (tmp_path / "copier.py").write_text(COPIER)
    failure = pyb.faults.fail("create", "Secret", name="a", code=409)
    kopf = [sys.executable, "-m", "kopf", "run", "--standalone", "-n", pyb.namespace, "copier.py"]
    pyb.operator(kopf, cwd=tmp_path, timeout_s=120)
    pyb.apply(original("a"))
    failure.wait(120)
    assert pyb.list("secrets") == []

    pyb.faults.expire_watch("cm")
    until(lambda: [each.code for each in pyb.requests.writes()], [409, 201])
    assert [each.fault for each in pyb.requests.filter("create", "secret")] == ["fail", ""]
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list", "watch"]}
    assert rule in pyb.requests.rules()
    pyb.requests.clear()
    assert pyb.requests.writes() == []


@pytest.mark.needs("kubectl")
def test_faults_and_requests_outlive_a_restart(pyb: Pyb, tmp_path: Path) -> None:
    held = pyb.faults.delay("list", "configmaps")  # so that it is not killed while it starts
    crash = pyb.faults.kill_before("watch", "configmaps")
    operator = pyb.operator(["kubectl", f"--cache-dir={tmp_path}", "get", "configmaps", "--watch"])
    late = pyb.faults.delay_watch("configmaps")
    held.wait(120)
    held.remove()
    crash.wait(120)
    assert not operator.is_running
    operator.restart()
    until(lambda: [each.code for each in pyb.requests.filter("watch")], [0, 200])
    with late:
        pyb.apply(original("latecomer"))
        late.wait(120)
        assert "latecomer" not in operator.output
    until(lambda: "latecomer" in operator.output)


def test_a_typo_is_an_error(pyb: Pyb) -> None:
    with pytest.raises(ValueError, match="unknown verb 'craete'"):
        pyb.faults.fail("craete", "secrets")
    with pytest.raises(LookupError, match="secrest"):
        pyb.faults.fail("create", "secrest")
    with pytest.raises(ValueError, match="unknown verb 'post'"):
        pyb.requests.filter("post")
    with pytest.raises(LookupError, match="stauts"):
        pyb.requests.filter("patch", "deploy/stauts")
    with pytest.raises(LookupError, match="widgets"):
        pyb.requests.filter("patch", "widgets.example.org")


def test_a_fault_must_fire_unless_it_is_discarded(pyb: Pyb, request: pytest.FixtureRequest) -> None:
    never_fired = r'fail\("patch", "deployments.apps/status"\) never fired'
    with (
        pytest.raises(AssertionError, match=never_fired),
        pyb.faults.fail("patch", "deploy/status"),
    ):
        pass
    later = pyb.faults.stale_list("widgets.example.org")
    with pytest.raises(AssertionError, match=r"after 0\.01 s: .* never fired"):
        later.wait(0.01)
    later.discard()
    pyb.faults.end_watch("pods")
    with pytest.raises(AssertionError, match=r'^pyb.faults.end_watch\("pods"\) never fired[^\n]*$'):
        plugin.pytest_runtest_call(request.node)
    with pytest.raises(AssertionError, match="never fired"), pyb.cluster.namespace() as other:
        other.faults.end_watch("pods")
