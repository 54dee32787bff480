"""`pyb.operator(deploy=...)`, and the tools that render a project's files."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.machinery.errors import ApiError
from pybernetes.pytest import Cluster, Clusters
from pybernetes.testbed.deploy import read
from tests.support import widget_operator
from tests.support.widget_project import GROUP, MANIFESTS

IN_A_POD = f"""
import http.client, os, pathlib, runpy, socket, ssl, sys
metrics = socket.create_server(("", 8080))
color = pathlib.Path("/etc/widgets/color").read_text()
print("\\x1b[1;31mgiven\\x1b[0m\\x1b]0;title\\x07", color, *sys.argv[2:])
assert os.path.exists(os.environ["TMPDIR"] + "/k8s-webhook-server/serving-certs/tls.key")
socket.create_connection(("kubernetes.default.svc", 443)).close()
account = pathlib.Path("/var/run/secrets/kubernetes.io/serviceaccount")
api = http.client.HTTPSConnection(
    os.environ["KUBERNETES_SERVICE_HOST"],
    int(os.environ["KUBERNETES_SERVICE_PORT"]),
    context=ssl.create_default_context(cafile=account / "ca.crt"),
)
api.request("GET", "/api", headers={{"Authorization": "bearer " + (account / "token").read_text()}})
assert api.getresponse().status == 200
runpy.run_path({widget_operator.__file__!r})["main"]({GROUP!r}, sys.argv[1])
"""


@pytest.fixture(scope="module")
def cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=0) as cluster:
        yield cluster


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


@pytest.mark.needs("user-namespaces")
@pytest.mark.parametrize("copies", [1, 2])
def test_an_operator_runs_in_place_of_its_pod(
    cluster: Cluster, tmp_path: Path, copies: int
) -> None:
    write(tmp_path, {"install.yaml": MANIFESTS})
    command = [sys.executable, "-c", IN_A_POD, str(tmp_path / "finalized"), "--color=blue"]
    widget = {"apiVersion": f"{GROUP}/v2", "kind": "Widget"}
    with cluster.namespace() as test:
        for _ in range(copies):
            operator = test.operator(command, deploy=tmp_path)
        operator.restart()
        test.apply(widget | {"metadata": {"name": "a"}})
        test.wait("widget", "a", lambda found: found["status"]["phase"] == "Ready")
        with pytest.raises(ApiError, match="the webhook says no"):
            test.apply(widget | {"metadata": {"name": "forbidden"}})
        arguments = "--leader-elect --config=/etc/widgets/color --color=red --color=blue"
        assert operator.output.splitlines()[0] == f"given red {arguments}"
        assert "POST /convert" in operator.output
        assert not Path("/etc/widgets").exists()
    assert set((tmp_path / "finalized").read_text().split()) == {"a"}
    with cluster.namespace() as later:
        assert later.list("crds") == later.list("validatingwebhookconfigurations") == []


@pytest.mark.needs("kubectl")
def test_a_kustomization_with_patches_of_kustomize_4_is_rendered(tmp_path: Path) -> None:
    files = {
        "default/kustomization.yaml": "{namePrefix: my-, bases: [../base]}",
        "base/kustomization.yaml": "{resources: [all.yaml], patches: [patch.yaml]}",
        "base/all.yaml": MANIFESTS,
        "base/patch.yaml": MANIFESTS.split("---")[1].replace("red", "green"),
    }
    write(tmp_path, files)
    deploy = read(tmp_path / "default", deployment="my-widgets", namespace="test")
    assert [each["data"]["color"] for each in deploy.objects if "data" in each] == ["green"]
    with pytest.raises(ValueError, match=r"not a kustomization.*/base, .*/default"):
        read(tmp_path, namespace="test")


@pytest.mark.needs("helm")
def test_a_chart_is_rendered_with_crds_and_without_tests(tmp_path: Path) -> None:
    deployment, *_, crd = MANIFESTS.split("---")
    files = {
        "Chart.yaml": "{apiVersion: v2, name: widgets, version: 1.0.0}",
        "crds/crd.yaml": crd,
        "templates/a.yaml": deployment.replace("widgets-system", "{{ .Release.Namespace }}"),
        "templates/b.yaml": "apiVersion: v1\nkind: Pod\n"
        "metadata: {name: b, annotations: {helm.sh/hook: test}}",
    }
    write(tmp_path, files)
    deploy = read(tmp_path, namespace="test")
    assert [each["kind"] for each in deploy.objects] == ["CustomResourceDefinition", "Deployment"]
    assert deploy.pod.metadata.namespace == "test"
