"""`pyb.operator`, `pyb.patch` and `pyb.helm`, and the cleanup after a test."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.linux import pids
from pybernetes.machinery.errors import ApiError, Conflict, NotFound
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, CommandError, Pyb, evidence
from pybernetes.testbed.operator import settle
from tests.support import widget_operator
from tests.support.waiting import until

GROUP = "operator.example.com"
CRD_NAME = f"widgets.{GROUP}"
SERVICE = {"name": "widget-webhooks", "namespace": "system"}
WEBHOOKS = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "widgets"},
    "webhooks": [
        {
            "name": CRD_NAME,
            "clientConfig": {"service": SERVICE | {"path": "/validate"}},
            "rules": [
                {
                    "apiGroups": [GROUP],
                    "apiVersions": ["*"],
                    "resources": ["*"],
                    "operations": ["*"],
                }
            ],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": 30,
        }
    ],
}
RBAC = f"""
{{apiVersion: v1, kind: Namespace, metadata: {{name: widget-system}}}}
---
{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: manager, namespace: widget-system}}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{name: widgets}}
rules: [{{apiGroups: [{GROUP}], resources: [widgets], verbs: [watch, patch]}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: widgets}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: widgets}}
subjects: [{{kind: ServiceAccount, name: manager, namespace: widget-system}}]
"""


def crd(*, converts: bool = False) -> Json:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"served": True, "schema": schema, "subresources": {"status": {}}}
    spec: Json = {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [version | {"name": "v1", "storage": True}],
    }
    if converts:
        spec["versions"].append(version | {"name": "v2", "storage": False})
        config = {"service": SERVICE | {"path": "/convert"}}
        webhook = {"clientConfig": config, "conversionReviewVersions": ["v1"]}
        spec["conversion"] = {"strategy": "Webhook", "webhook": webhook}
    names = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    return names | {"metadata": {"name": CRD_NAME}, "spec": spec}


def widget(name: str, finalizers: tuple[str, ...] = (), **fields: Any) -> Json:
    metadata = {"name": name} | ({"finalizers": finalizers} if finalizers else {})
    return {"apiVersion": f"{GROUP}/v1", "kind": "Widget", "metadata": metadata, **fields}


def python(code: str) -> list[str]:
    return [sys.executable, "-c", code]


def with_api(code: str) -> list[str]:
    api = f"runpy.run_path({widget_operator.__file__!r})['Api']()"
    return python(f"import runpy, signal; api = {api}\n{code}")


def names(pyb: Pyb, kind: str) -> list[str]:
    return [each["metadata"]["name"] for each in pyb.list(kind)]


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    """A cluster on which no other module leaves pending work."""
    with pyb_factory(nodes=0) as cluster:
        yield cluster


@pytest.fixture
def finalized(tmp_path: Path) -> Path:
    (tmp_path / "finalized").touch()
    return tmp_path / "finalized"


@pytest.fixture
def command(finalized: Path) -> list[str]:
    return [sys.executable, "-P", widget_operator.__file__, GROUP, str(finalized)]


@pytest.mark.quick
def test_an_operator_settles_restarts_and_finalizes(
    pyb: Pyb, command: list[str], finalized: Path, tmp_path: Path
) -> None:
    with pyb.cluster.namespace() as test:
        test.apply(crd())
        env = {"LEAD": "", "GREETING": "hello$(LEAD)"}
        operator = test.operator(command, env=env, cwd=tmp_path)
        test.apply(widget("a"))
        test.settle()
        assert test.get("widget", "a")["status"] == {"phase": "Ready"}
        operator.kill()
        assert (operator.is_running, operator.exit_code) == (False, -signal.SIGKILL)
        test.apply(widget("b"))
        test.requests.clear()
        operator.restart()  # it would exit if its predecessor still held the Lease
        test.wait("widget", "b", lambda found: found["status"]["phase"] == "Ready")
        assert operator.output.count(f"starting in {tmp_path.name} hello\n") == 2
    assert set(finalized.read_text().split()) == {"a", "b"}
    assert (operator.is_running, operator.exit_code) == (False, -signal.SIGTERM)
    pyb.wait("crd", CRD_NAME, "delete")


async def test_settle_waits_for_an_operator_that_computes(pyb: Pyb, command: list[str]) -> None:
    await pyb.aio.apply(crd(), widget("a", spec={"cpuSeconds": 0.7}))
    operator = await pyb.aio.operator(command)
    await pyb.aio.settle(timeout_s=120)
    assert (await pyb.aio.get("widget", "a"))["status"] == {"phase": "Ready"}
    await operator.stop()
    assert operator.exit_code == -signal.SIGTERM


def test_the_report_shows_what_rbac_refused(pyb: Pyb, command: list[str], tmp_path: Path) -> None:
    pyb.apply(crd(), RBAC, widget("a"))
    with pytest.raises(
        ValueError, match=f'no ServiceAccount "manager" in namespace {pyb.namespace}'
    ):
        pyb.operator(command, service_account="manager")
    pyb.operator(command, service_account="widget-system/manager")
    pyb.settle()
    report = evidence.save(pyb, tmp_path / "failure", "")
    assert f"1 x patch {CRD_NAME}/status {pyb.namespace}/a: 403" in report
    assert 'User "system:serviceaccount:widget-system:manager" cannot patch' in report
    assert "  starting in " in report
    assert "starting in " in (tmp_path / "failure" / "operator-1.log").read_text()


@pytest.mark.parametrize(
    ("program", "timeout_s", "message"),
    [
        (["no-such-operator"], 60, "cannot run no-such-operator: No such file or directory"),
        (python("exit('no license')"), 60, "(?s)code 1 before its first request.*\n  no license"),
        (python("import signal; signal.pause()"), 0.1, r"made no request .*\$KUBECONFIG"),
    ],
    ids=["missing", "crashes", "never-connects"],
)
def test_an_operator_that_does_not_start_is_explained(
    pyb: Pyb, program: list[str], timeout_s: float, message: str
) -> None:
    with pytest.raises(AssertionError, match=message):
        pyb.operator(program, timeout_s=timeout_s)
    assert [each.operator.is_running for each in pyb.cluster.operators] == [False]


def test_an_operator_that_never_settles_or_exits_is_explained(pyb: Pyb) -> None:
    loop = with_api("while True: api.call('GET', '/api/v1/namespaces/default')")
    operator = pyb.operator(loop, quiet_s=100)
    until(lambda: len(pyb.requests) > 1)
    program = pyb.cluster.operators[0].operator
    with pytest.raises(AssertionError, match=r"not idle after 0\.2 s\. It keeps"):
        pyb.cluster.run(settle([program], lambda _: pyb.cluster.settled(60), 0.2))
    assert re.search(
        r"making requests:\n  \d+ x get namespaces \S*default: 200", program.why_busy(0)
    )
    os.kill(operator.pid, signal.SIGTERM)
    with pytest.raises(AssertionError, match="the operator was ended by signal 15"):
        pyb.settle()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"command": "./manager --debug"}, "command: must be a list"),
        ({"env": {"KUBECONFIG": "other"}}, "env: must not set KUBECONFIG"),
        ({"quiet_s": 0}, "quiet_s: must be a positive number"),
        ({"webhook_port": 9443}, "needs webhook_service"),
    ],
)
def test_invalid_arguments_are_refused(pyb: Pyb, arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        pyb.operator(**{"command": ["true"]} | arguments)
    assert pyb.cluster.operators == []


@pytest.mark.parametrize("is_killed", [False, True])
def test_webhooks_run_on_the_host_and_do_not_outlast_the_test(
    pyb: Pyb, command: list[str], is_killed: bool
) -> None:
    with pyb.cluster.namespace() as test:
        test.apply(crd(converts=True), WEBHOOKS)
        with pytest.raises(ValueError, match="there are webhooks for: widget-webhooks"):
            test.operator(command, webhook_service="other")
        operator = test.operator(command, webhook_service="widget-webhooks")
        with pytest.raises(ApiError, match="the webhook says no"):
            test.apply(widget("forbidden"))
        test.apply(widget("a"))
        converted = test.wait(f"widgets.v2.{GROUP}", "a", lambda found: found["status"])
        assert converted["apiVersion"] == f"{GROUP}/v2"
        if is_killed:
            operator.kill()
    assert names(pyb, "validatingwebhookconfigurations") == []
    pyb.wait("crd", CRD_NAME, "delete")


def test_webhooks_that_an_operator_registered_are_deleted(pyb: Pyb) -> None:
    path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
    with pyb.cluster.namespace() as test:
        test.operator(with_api(f"api.call('POST', {path!r}, {WEBHOOKS!r}); signal.pause()"))
        until(test.requests.writes)
        test.requests.clear()
        assert names(pyb, "validatingwebhookconfigurations") == ["widgets"]
    assert names(pyb, "validatingwebhookconfigurations") == []


def test_webhooks_that_a_module_installed_are_restored(pyb: Pyb, command: list[str]) -> None:
    _, installed = pyb.apply(crd(), WEBHOOKS)
    with pyb.cluster.namespace() as test:
        test.operator(command, webhook_service="widget-webhooks")
        test.apply(widget("a", ("example.com/other",)))
    pyb.wait("namespace", test.namespace, "delete")
    assert pyb.apply(WEBHOOKS)[0]["webhooks"] == installed["webhooks"]


def test_finalizers_without_an_operator_do_not_block_the_next_test(pyb: Pyb) -> None:
    metadata = {"name": "blocked", "namespace": "default", "finalizers": ["example.com/gone"]}
    with pyb.cluster.namespace() as test:
        test.apply(crd(), widget("a", ("example.com/gone",)))
        test.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    pyb.wait("crd", CRD_NAME, "delete")
    with pytest.raises(NotFound):
        pyb.cluster.in_namespace("default").get("configmap", "blocked")
    pyb.apply(crd())
    assert pyb.list("widgets") == []


def test_an_operator_of_a_module_serves_each_test(
    pyb: Pyb, command: list[str], finalized: Path
) -> None:
    pyb.apply(crd())
    pyb.operator(command)
    with pyb.cluster.namespace() as test:
        test.apply(widget("a"))
        test.settle()
        assert test.get("widget", "a")["status"] == {"phase": "Ready"}
        assert len(pyb.requests.writes()) == 2
        with pytest.raises(ValueError, match="the Pyb that started the operator"):
            test.requests.writes()
    pyb.wait("namespace", test.namespace, "delete")
    assert set(finalized.read_text().split()) == {"a"}


def test_patches_status_writes_and_forced_apply(pyb: Pyb) -> None:
    pyb.apply(crd(), widget("a", spec={"size": 1, "colour": "red"}))
    assert pyb.patch("widget", "a", {"spec": {"size": 2, "colour": None}})["spec"] == {"size": 2}
    operations = [{"op": "replace", "path": "/spec/size", "value": 3}]
    assert pyb.patch("widget", "a", operations)["spec"] == {"size": 3}
    with pytest.raises(Conflict):
        pyb.apply(widget("a", spec={"size": 4}))
    assert pyb.apply(widget("a", spec={"size": 4}), force=True)[0]["spec"] == {"size": 4}
    pyb.apply(widget("a", status={"phase": "New"}), subresource="status")
    patched = pyb.patch("widget", "a", {"status": {"count": 1}}, subresource="status")
    assert (patched["spec"], patched["status"]) == ({"size": 4}, {"phase": "New", "count": 1})
    metadata = {"name": "a", "finalizers": ["example.com/a"]}
    pyb.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    merged = pyb.patch("cm", "a", {"metadata": {"finalizers": ["example.com/b"]}}, strategic=True)
    assert sorted(merged["metadata"]["finalizers"]) == ["example.com/a", "example.com/b"]
    pyb.patch("cm", "a", {"metadata": {"finalizers": None}})


@pytest.mark.usefixtures("helm")
def test_each_test_can_install_the_same_chart(pyb: Pyb, tmp_path: Path) -> None:
    flags = ("-n", "helm-system", "--create-namespace")
    role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: chart}}"
    files = {
        "Chart.yaml": "{apiVersion: v2, name: widgets, version: 0.1.0}",
        "crds/widgets.json": json.dumps(crd()),
        "templates/role.yaml": role,
        "templates/widget.yaml": json.dumps(widget("a", ("example.com/gone",))),
    }
    for name, text in files.items():
        (tmp_path / "chart" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "chart" / name).write_text(text)
    for _ in range(2):
        with pyb.cluster.namespace() as test:
            assert "STATUS: deployed" in test.helm("install", "my", tmp_path / "chart", *flags)
        assert "chart" not in names(pyb, "clusterroles")
        pyb.wait("crd", CRD_NAME, "delete")
    with pytest.raises(CommandError, match="not found"):
        pyb.helm("status", "my")


@pytest.mark.invariant
def test_nothing_outlives_a_killed_test_process(tmp_path: Path) -> None:
    script = "setsid sleep 900 & echo $!; sleep 900 & echo $!; echo $$; wait"
    code = (
        "import asyncio, os\n"
        "from pybernetes.testbed.process import Process\n"
        "async def main():\n"
        f"    command, show = ['sh', '-c', {script!r}], lambda out: os.write(1, out)\n"
        "    process = Process(command, os.environ, None, show)\n"
        "    await process.ended(None)\n"
        "asyncio.run(main())"
    )
    with subprocess.Popen(python(code), stdout=subprocess.PIPE, cwd=tmp_path) as parent:
        assert parent.stdout is not None
        descendants = [int(parent.stdout.readline()) for _ in range(3)]
        until(lambda: os.getsid(descendants[0]), descendants[0])
        parent.kill()
    until(lambda: [pid for pid in descendants if pids.start_time(pid)], [])
