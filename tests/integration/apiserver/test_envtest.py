"""`pybernetes envtest`: its two programs, driven as controller-runtime's envtest drives them."""

import base64
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.operations.envtest.apiserver import configure
from tests.support.envtest import Environment
from tests.support.paths import ROOT
from tests.support.waiting import until, until_logged
from tests.support.webhook_server import WebhookServer

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


def envtest(*arguments: object, **environ: str) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "pybernetes", "envtest", *map(str, arguments)]
    environ.setdefault("USE_EXISTING_CLUSTER", "")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    return subprocess.Popen(command, **pipes, text=True, env={**os.environ, **environ})


def printed(process: subprocess.Popen[str]) -> Path:
    output, errors = process.communicate()
    assert (process.returncode, errors) == (0, "")
    return Path(output.removesuffix("\n"))


def named(name: str, **metadata: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, **metadata}}


def create(plane: Environment, path: str, body: dict[str, Any]) -> Any:
    status, created = plane.request("POST", path, body)
    assert status == 201, created
    return created


def names(plane: Environment, path: str) -> list[str]:
    return [each["metadata"]["name"] for each in plane.request("GET", path)[1]["items"]]


def crd(plural: str, kind: str, group: str, *versions: str, **spec: Any) -> dict[str, Any]:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    served = [
        {"name": each, "served": True, "storage": each == versions[0], "schema": schema}
        for each in versions
    ]
    spec |= {"group": group, "scope": "Cluster", "names": {"plural": plural, "kind": kind}}
    return {**named(f"{plural}.{group}"), "spec": {**spec, "versions": served}}


@pytest.fixture(scope="module")
def assets(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return printed(envtest("1.33", XDG_CACHE_HOME=str(tmp_path_factory.mktemp("it's a cache"))))


@pytest.fixture(scope="module")
def plane(assets: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Environment]:
    directory = tmp_path_factory.mktemp("plane")
    with Environment(assets / "etcd", assets / "kube-apiserver", directory) as started:
        started.start_etcd()
        started.start_apiserver()
        yield started


@pytest.fixture
def unstarted(assets: Path, tmp_path: Path) -> Iterator[Environment]:
    with Environment(assets / "etcd", assets / "kube-apiserver", tmp_path) as environment:
        yield environment


def test_concurrent_commands_print_one_complete_directory_per_version(tmp_path: Path) -> None:
    (tools := tmp_path / "tools").mkdir()
    (tools / "kubectl").touch(mode=0o755)
    versions = ("1.33", "v1.33.0", "1.33.x!", "1.32.x")
    running = [envtest(each, "--bin-dir", tmp_path / "bin", PATH=str(tools)) for each in versions]
    first, *same, older = map(printed, running)
    assert same == [first, first]
    assert older != first
    assert sorted(os.listdir(first)) == ["etcd", "kube-apiserver", "kubectl"]

    printed(envtest("1.33", "--bin-dir", tmp_path / "bin", PATH=f"{first}:{tools}"))
    assert (first / "kubectl").readlink() == tools / "kubectl"


@pytest.mark.parametrize("version", ["1.25.x", "1.99", "../new $(one)"])
def test_a_version_that_we_lack_fails_the_command_and_its_kube_apiserver(
    tmp_path: Path, version: str
) -> None:
    process = envtest(version, "--bin-dir", tmp_path)
    output, errors = process.communicate()
    directory = Path(output.strip())
    command = [directory / "kube-apiserver", "--cert-dir=."]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (process.returncode, result.returncode, directory.parent) == (1, 2, tmp_path)
    assert f"Kubernetes {version} is not supported" in errors
    assert f"Kubernetes {version} is not supported" in result.stderr


def test_use_existing_cluster_gets_a_warning(tmp_path: Path) -> None:
    output, errors = envtest("--bin-dir", tmp_path, USE_EXISTING_CLUSTER="True").communicate()
    assert Path(output.strip()).parent == tmp_path
    assert "`unset USE_EXISTING_CLUSTER`" in errors


@pytest.mark.quick
def test_a_new_control_plane_has_only_what_kube_apiserver_creates(plane: Environment) -> None:
    assert plane.has_flag("etcd", "unsafe-no-fsync")
    assert plane.request("GET", "/version")[1]["minor"] == "33"
    namespaces = ["default", "kube-node-lease", "kube-public", "kube-system"]
    assert names(plane, "/api/v1/namespaces") == namespaces
    service = plane.request("GET", "/api/v1/namespaces/default/services/kubernetes")[1]
    assert service["spec"]["clusterIP"] == "10.0.0.1"
    assert names(plane, "/apis/storage.k8s.io/v1/storageclasses") == []
    assert "default" not in names(plane, "/api/v1/serviceaccounts")
    assert "warning" not in plane.log("kube-apiserver") + plane.log("etcd")


def test_a_suite_can_install_the_crd_of_an_addon(plane: Environment) -> None:
    groups = {each["name"] for each in plane.request("GET", "/apis")[1]["groups"]}
    assert groups & {"apps", "autoscaling.k8s.io", "metrics.k8s.io"} == {"apps"}
    definition = crd("verticalpodautoscalers", "VerticalPodAutoscaler", "autoscaling.k8s.io", "v1")
    definition["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved, a test"}
    create(plane, CRDS, definition)
    path = "/apis/autoscaling.k8s.io/v1/verticalpodautoscalers"
    until(lambda: plane.request("GET", path)[0], 200)
    kind = {"apiVersion": "autoscaling.k8s.io/v1", "kind": "VerticalPodAutoscaler"}
    assert create(plane, path, {**kind, **named("a"), "size": 1})["size"] == 1
    pod = {**named("a"), "spec": {"containers": [{"name": "a", "image": "a"}]}}
    assert create(plane, "/api/v1/namespaces/default/pods", pod)["status"]["phase"] == "Pending"


def test_added_users_and_service_accounts_are_subject_to_rbac(plane: Environment) -> None:
    plane.add_user("ann", "readers")
    for user in ("ann", ""):
        assert plane.request("GET", CONFIG_MAPS, user=user)[0] == 403
    accounts = "/api/v1/namespaces/default/serviceaccounts"
    create(plane, accounts, named("robot"))
    token = create(plane, f"{accounts}/robot/token", {"spec": {}})["status"]["token"]
    rbac = "/apis/rbac.authorization.k8s.io/v1"
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list"]}
    create(plane, f"{rbac}/clusterroles", {**named("reader"), "rules": [rule]})
    subjects = [{"kind": "Group", "name": each} for each in ("readers", "system:serviceaccounts")]
    binding = {"roleRef": {"kind": "ClusterRole", "name": "reader"}, "subjects": subjects}
    create(plane, f"{rbac}/clusterrolebindings", {**named("reader"), **binding})
    until(lambda: plane.request("GET", CONFIG_MAPS, user="ann")[0], 200)
    assert plane.request("GET", CONFIG_MAPS, user="", token=token)[0] == 200
    assert plane.request("POST", CONFIG_MAPS, named("a"), user="ann")[0] == 403


def test_admission_and_conversion_webhooks_are_called(plane: Environment, tmp_path: Path) -> None:
    def respond(path: str, review: dict[str, Any]) -> object:
        request = review.pop("request")
        response = {"allowed": request.get("name") != "bad"}
        if path.startswith("/convert"):
            version = {"apiVersion": request["desiredAPIVersion"], "converted": True}
            objects = [each | version for each in request["objects"]]
            response = {"result": {"status": "Success"}, "convertedObjects": objects}
        return {**review, "response": {"uid": request["uid"], **response}}

    with WebhookServer(tmp_path, respond) as server:
        ca = base64.b64encode(server.files.ca.read_bytes()).decode()
        convert, admit = ({"url": server.url + x, "caBundle": ca} for x in ("/convert", "/admit"))
        hook = {"clientConfig": convert, "conversionReviewVersions": ["v1"]}
        conversion = {"strategy": "Webhook", "webhook": hook}
        create(plane, CRDS, crd("lamps", "Lamp", "a.example", "v1", "v2", conversion=conversion))
        rule = {"apiGroups": ["a.example"], "apiVersions": ["v1"], "resources": ["lamps"]}
        hook = {"name": "lamps.a.example", "clientConfig": admit, "sideEffects": "None"}
        hook |= {"admissionReviewVersions": ["v1"], "rules": [{**rule, "operations": ["CREATE"]}]}
        hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
        create(plane, hooks, {**named("lamps"), "webhooks": [hook]})
        lamps = "/apis/a.example/v1/lamps"
        kind = {"apiVersion": "a.example/v1", "kind": "Lamp"}
        until(lambda: plane.request("POST", f"{lamps}?dryRun=All", kind | named("bad"))[0], 400)
        create(plane, lamps, kind | named("good"))
        assert plane.request("GET", "/apis/a.example/v2/lamps/good")[1]["converted"] is True


@pytest.mark.invariant
def test_controllers_run_only_on_request_and_objects_survive_a_restart(
    unstarted: Environment,
) -> None:
    plane = unstarted
    plane.start_etcd()
    plane.start_apiserver()
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"}
    create(plane, CONFIG_MAPS, named("orphan", ownerReferences=[owner]))
    create(plane, CONFIG_MAPS, named("kept"))
    create(plane, "/api/v1/namespaces", named("old"))
    create(plane, "/api/v1/namespaces/old/configmaps", named("a"))
    assert plane.request("DELETE", "/api/v1/namespaces/old")[0] == 200
    assert names(plane, CONFIG_MAPS) == ["kept", "orphan"]
    assert (plane.stop("kube-apiserver"), plane.stop("etcd")) == (0, 0)

    plane.start_etcd()
    (temporary := plane.directory / "tmp").mkdir()
    controllers = "garbage-collector,namespace"
    plane.start_apiserver(PYBERNETES_ENVTEST_CONTROLLERS=controllers, TMPDIR=str(temporary))
    until(lambda: names(plane, CONFIG_MAPS), ["kept"])
    until(lambda: plane.request("GET", "/api/v1/namespaces/old")[0], 404)
    assert plane.stop("kube-apiserver") == 0
    assert os.listdir(temporary) == []
    assert "level=error" not in plane.log("kube-apiserver")


def test_appended_flags_take_effect_or_are_harmless(unstarted: Environment) -> None:
    plane = unstarted
    policy = unstarted.directory / "policy.yaml"
    policy.write_text("{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}")
    plane.start_etcd()
    plane.start_apiserver(
        *("--audit-policy-file", str(policy), "--audit-log-path", "-", "-v", "4"),
        "--enable-admission-plugins=NamespaceAutoProvision",
        "--runtime-config=apps/v1=true,api/alpha=false",
    )
    create(plane, "/api/v1/namespaces/new/configmaps", named("a"))
    until_logged(lambda: plane.log("kube-apiserver"), '"/api/v1/namespaces/new/configmaps"')


@pytest.mark.parametrize(
    ("flag", "controllers", "error"),
    [
        ("--enable-admission-plugins=Nothing", "", 'plugin "Nothing" is unknown'),
        ("--insecure-port=8080", "", "--insecure-port was removed"),
        ("--allow-privileged=false", "", "remove them:\n  --allow-privileged=false: not impl"),
        ("--feature-gates=NoSuchGate=true", "", "--feature-gates=NoSuchGate=true: feature gate"),
        ("--runtime-config=api/alpha=true", "", "--runtime-config=api/alpha=true: alpha and beta"),
        ("--runtime-config=apps/v1=false", "", "APIs cannot be disabled"),
        ("--service-account-key-file=old.pub", "", "old.pub: only the signing key verifies"),
        ("--v=2", "namespace,true", "PYBERNETES_ENVTEST_CONTROLLERS: Invalid value"),
    ],
)
def test_an_error_reaches_the_test_that_discards_the_output(
    assets: Path, flag: str, controllers: str, error: str
) -> None:
    suite = "import subprocess as s, sys; sys.exit(s.call(sys.argv[1:], stderr=s.DEVNULL))"
    command = [sys.executable, "-c", suite, assets / "kube-apiserver", "--cert-dir=.", flag]
    environ = {**os.environ, "PYBERNETES_ENVTEST_CONTROLLERS": controllers}
    result = subprocess.run(command, capture_output=True, text=True, env=environ, check=False)
    assert result.returncode == 2
    assert error in result.stderr


def test_kube_apiserver_prints_its_version(assets: Path) -> None:
    output = subprocess.check_output([assets / "kube-apiserver", "--version"], text=True)
    assert output == "Kubernetes v1.33.0\n"


SUITE = """
import os, pathlib, subprocess, sys, tempfile
from pybernetes.operations.envtest.apiserver import configure
from tests.support.envtest import Environment

with tempfile.TemporaryDirectory() as home:
    os.environ.update(HOME=home, XDG_CACHE_HOME="")
    command = [sys.executable, "-m", "pybernetes", "envtest"]
    assets = pathlib.Path(subprocess.check_output(command, text=True).strip())
    with Environment(assets / "etcd", assets / "kube-apiserver", pathlib.Path(home)) as plane:
        plane.start_etcd()
        plane.start_apiserver()
        print(plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": "a"}})[0])
"""


@pytest.mark.needs("root", "setpriv")
def test_a_user_who_is_not_root_runs_a_suite() -> None:
    nobody = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
    if subprocess.run([*nobody, "test", "-r", __file__], check=False).returncode != 0:
        pytest.skip("a non-root user cannot read the tests")
    command = [*nobody, sys.executable, "-c", SUITE]
    environ = {**os.environ, "TMPDIR": "/tmp"}
    assert subprocess.check_output(command, cwd=ROOT, env=environ, text=True) == "201\n"


@pytest.mark.parametrize(
    ("arguments", "is_on"), [((), False), (("--feature-gates=ContainerStopSignals=true",), True)]
)
def test_gates_have_the_defaults_of_kube_apiserver(
    tmp_path: Path, arguments: tuple[str, ...], is_on: bool
) -> None:
    release = configure("1.36", (f"--cert-dir={tmp_path}", *arguments)).release
    assert not release.keeps_gated_fields
    assert release.disables("ContainerStopSignals") != is_on
