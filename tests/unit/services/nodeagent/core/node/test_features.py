"""What a node declares, admits and reports in each Kubernetes release."""

import pytest

from pybernetes.machinery.releases import DEFAULT, NEWEST, parse
from pybernetes.rules.declared_features import INIT_RESIZE, POD_RESIZE, RESTART_ALL
from pybernetes.services.nodeagent.core.node import report
from pybernetes.services.nodeagent.core.node.features import as_supported, node_features
from pybernetes.services.nodeagent.core.pods.admission import Host, refusal
from pybernetes.services.nodeagent.core.pods.static import static_pod
from pybernetes.services.nodeagent.core.simulated import nodes
from pybernetes.services.nodeagent.core.simulated.settings import Group
from tests.support.builders import pod, pod_tree

from .test_node_status import NO_RESERVATIONS, machine

NO_RULES = parse("1.37", ["ContainerRestartRules=false"])
RULES = {"restartPolicy": "Never", "restartPolicyRules": [{"action": "RestartAllContainers"}]}
RESTARTING = pod(containers=[{"name": "main", **RULES}])


def test_node_declares_the_features_whose_gates_are_on():
    assert node_features(NEWEST) == (
        "ExtendWebSocketsToKubelet",
        POD_RESIZE,
        INIT_RESIZE,
        RESTART_ALL,
    )
    assert node_features(NO_RULES, streams=False) == (POD_RESIZE, INIT_RESIZE)
    assert node_features(DEFAULT) is None


def test_autoscaler_template_declares_features():
    template = nodes.autoscaled_node(Group(name="a"), 1, release=NEWEST)
    assert RESTART_ALL in template["status"]["declaredFeatures"]


def test_pod_that_requires_an_undeclared_feature_is_rejected():
    assert refusal(RESTARTING, (), Host(release=NEWEST)) is None
    rejection = refusal(RESTARTING, (), Host(release=NO_RULES))
    assert (rejection.reason, rejection.message) == (
        "PodFeatureUnsupported",
        f"Pod requires node features that are not available: {RESTART_ALL}",
    )


def test_restart_rules_are_ignored_without_their_gate():
    sidecar = {"name": "sidecar", "restartPolicy": "Always"}
    subject = pod(containers=[{"name": "main", **RULES}], initContainers=[sidecar])
    assert as_supported(subject, DEFAULT) is subject
    expected = pod(containers=[{"name": "main"}], initContainers=[sidecar])
    assert as_supported(subject, NO_RULES).spec == expected.spec


@pytest.mark.parametrize("name", ["tcp_notsent_lowat", "tcp_slow_start_after_idle"])
def test_more_sysctls_are_safe_from_1_37_on(name):
    subject = pod(securityContext={"sysctls": [{"name": f"net.ipv4.{name}", "value": "1"}]})
    assert refusal(subject, (), Host(release=NEWEST)) is None
    assert refusal(subject, (), Host()).reason == "SysctlForbidden"


@pytest.mark.parametrize(
    ("release", "expected"), [(DEFAULT, ("100Ki", None)), (NEWEST, ("102400", True))]
)
def test_status_follows_the_release(release, expected):
    host = machine(is_in_user_namespace=True)
    resources = report.capacity_of(host, NO_RESERVATIONS, release)
    info = report.status(
        host, resources, node_name="n", node_ip="", port=1, runtime_version="", release=release
    )["nodeInfo"]
    assert (resources.capacity["ephemeral-storage"], info.get("runningInUserNamespace")) == expected


def test_static_pod_may_not_project_a_bundle_from_1_37_on():
    source = {"clusterTrustBundle": {"name": "a", "path": "a", "optional": True}}
    volumes = [{"name": "v", "projected": {"sources": [source]}}]
    assert static_pod(pod_tree(volumes=volumes), "a.yaml", "n").spec.volumes
    with pytest.raises(ValueError, match="may not reference clustertrustbundles"):
        static_pod(pod_tree(volumes=volumes), "a.yaml", "n", NEWEST)
