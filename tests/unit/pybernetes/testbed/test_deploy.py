"""What is taken from a project's manifests, and what a program gets of their Deployment."""

from pathlib import Path

import pytest

from pybernetes.api.core_v1 import ConfigMap, Container, Pod, Secret
from pybernetes.services.nodeagent.core.pods.environment import ConfigError, References
from pybernetes.testbed import manifests
from pybernetes.testbed.core import containers
from pybernetes.testbed.core.deployments import Deploy, deploy_of
from pybernetes.testbed.deploy import read
from pybernetes.testbed.launch import Settings
from tests.support.widget_project import MANIFESTS

DEPLOYMENT, _, OTHERS = MANIFESTS.partition("---")
SECOND = DEPLOYMENT.replace("name: widgets,", "name: ui,")
SETTINGS = {"settings": ConfigMap(data={"color": "red", "size": "large"})}


def deployed(text: str = MANIFESTS, choice: str = "") -> Deploy:
    return deploy_of(list(manifests.objects(text)), choice, "test")


def inputs(found: References, text: str = MANIFESTS, **env: str) -> containers.Inputs:
    deploy = deployed(text)
    ours = {"tls.crt": b"ours"}
    return containers.resolve_inputs(deploy.pod, deploy.container, found, env, ours, deploy.serving)


def test_everything_is_installed_except_the_pod_and_its_webhooks() -> None:
    deploy = deployed()
    objects = {each["kind"]: each for each in deploy.objects}
    assert list(objects) == [
        "Namespace",
        "CustomResourceDefinition",
        "ServiceAccount",
        "ConfigMap",
        "Deployment",
        "ClusterRoleBinding",
        "Service",
    ]
    assert objects["Deployment"]["spec"]["replicas"] == 0
    assert "conversion" not in objects["CustomResourceDefinition"]["spec"]
    assert deploy.ports == {("widgets-system", "hooks", 443): 9443}
    assert "Certificate serving" in deploy.notes[0]
    assert "kube-rbac-proxy" in deploy.notes[-1]


@pytest.mark.parametrize(
    "change", [("targetPort: hooks", "targetPort: 8443"), ("selector: {app:", "selector: {ui:")]
)
def test_the_webhooks_of_other_containers_are_left_out(change: tuple[str, str]) -> None:
    deploy = deployed(MANIFESTS.replace(*change))
    assert deploy.webhooks == ()
    assert "the webhooks of Service hooks are left out" in deploy.notes[1]


def test_an_operator_that_may_inject_its_ca_is_called_through_a_copy() -> None:
    role = (
        "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: a},"
        " rules: [{resources: [validatingwebhookconfigurations], verbs: [update]}]}"
    )
    found = deployed(f"{MANIFESTS}---\n{role}").webhooks[:2]
    rules = {each["metadata"]["name"]: len(each["webhooks"][0]["rules"]) for each in found}
    assert rules == {"widgets": 0, "widgets-pybernetes": 1}


BAD = {
    "no Deployment. Name the kustomization": (OTHERS, ""),
    "several Deployments; .*--deployment.*: widgets, ui": (f"{MANIFESTS}---{SECOND}", ""),
    'no Deployment "x"; .*: widgets': (MANIFESTS, "x"),
    'no container "x"': (MANIFESTS, "widgets/x"),
    "several containers; .*widgets/kube-rbac, widgets/op": (MANIFESTS.replace("-proxy", ""), ""),
    "Deployment widgets: .*command": (MANIFESTS.replace("/manager,", "1,"), ""),
    "Deployment: metadata.name": (MANIFESTS.replace("name: widgets,", ""), ""),
    "1.22 removed": (MANIFESTS.replace("sions.k8s.io/v1", "sions.k8s.io/v1beta1"), ""),
}


@pytest.mark.parametrize("message", BAD)
def test_bad_input_is_explained(tmp_path: Path, message: str) -> None:
    text, choice = BAD[message]
    (tmp_path / "a.yaml").write_text(text)
    with pytest.raises(ValueError, match=f"deploy: .*a.yaml: .*{message}"):
        read(tmp_path / "a.yaml", deployment=choice, namespace="test")


@pytest.mark.parametrize("name", ["kustomization.yaml", "Chart.yaml"])
def test_a_template_is_not_taken_for_manifests(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text("apiVersion: v2")
    (tmp_path / "A-patch.yaml").write_text("[]")
    with pytest.raises(ValueError, match=r"is a (kustomization|chart).*--deploy"):
        list(manifests.objects(tmp_path))


def test_settings_without_effect_are_refused() -> None:
    with pytest.raises(ValueError, match="host_network: needs deploy"):
        Settings(host_network=True)
    with pytest.raises(ValueError, match="webhook_service: not with deploy"):
        Settings(deployed(), webhook_service="hooks")


def test_references_are_resolved_and_the_users_variables_win() -> None:
    found = inputs(References(SETTINGS), color="blue", WEBHOOK_CERT_DIR="/mine")
    assert found.arguments[-1] == "--color=blue"
    assert found.env == {"size": "large", "GREETING": "widgets-system", "CPUS": "2"}
    assert found.files["/etc/widgets/color"] == b"red"
    with pytest.raises(ConfigError, match='configmap "settings" not found'):
        inputs(References())


def test_an_existing_certificate_is_replaced_only_for_webhooks() -> None:
    found = References(SETTINGS, {"webhook-cert": Secret(data={"tls.crt": "b2xk"})})
    assert inputs(found).files["/widget-certs/tls.crt"] == b"ours"
    assert inputs(found, DEPLOYMENT).files["/widget-certs/tls.crt"] == b"old"


def test_without_namespaces_paths_move_and_leader_election_is_off() -> None:
    given = containers.Inputs(["--leader-elect", "--a=/c/x", "/cc", "/b/c"], {"A": "/c"}, {})
    assert containers.outside_a_pod(given, {"/c": "/t/c"}) == containers.Inputs(
        ["--leader-elect=false", "--a=/t/c/x", "/cc", "/b/c"], {"A": "/t/c"}, {}
    )


@pytest.mark.parametrize(
    ("container", "command", "expected"),
    [
        ("/manager --a=1", "./m --b", "./m --a=1 --b"),
        ("/manager --a=1", "go run . -a=2", "go run . --a=1 -a=2"),
        ("/manager serve --a", "./m serve", "./m serve --a"),
        ("/manager serve --a", "./m", "./m serve --a"),
        (
            "kopf run --verbose /o.py",
            "python -m kopf run o.py",
            "python -m kopf run o.py --verbose",
        ),
        ("kopf run /o.py -A", "kopf run o.py", "kopf run o.py -A"),
        ("python -m op --a", "uv run --frozen python -m op", "uv run --frozen python -m op --a"),
        ("sh -c start", "./m", "./m"),
    ],
)
def test_the_command_replaces_the_program(container: str, command: str, expected: str) -> None:
    original = Container(command=tuple(container.split()))
    found = containers.resolve_inputs(Pod(), original, References(), {}, {}, ())
    assert containers.command_with(command.split(), found.arguments) == expected.split()


def test_a_crd_with_one_version_needs_no_conversion() -> None:
    deploy = deployed(MANIFESTS.partition("    - {name: v2")[0])
    assert [each["kind"] for each in deploy.webhooks] == ["ValidatingWebhookConfiguration"]


@pytest.mark.parametrize(
    ("members", "why"),
    [
        ("kind: Job\nmetadata: {name: x, annotations: {helm.sh/hook: pre-install}}", "Helm hooks"),
        ("kind: APIService\nmetadata: {name: x}\nspec: {service: {name: x}}", "aggregated APIs"),
        ("kind: PodSecurityPolicy\nmetadata: {name: x}", "Kubernetes has removed the kind"),
    ],
)
def test_what_the_cluster_cannot_use_is_left_out_with_a_note(members: str, why: str) -> None:
    deploy = deployed(f"apiVersion: v1\n{members}\n---\n{MANIFESTS}")
    assert deploy.objects == deployed().objects
    assert deploy.notes[0].startswith(f"Left out, as {why}")
