"""The control plane's arguments of kubeadm patches."""

from collections import defaultdict
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import launch, plan
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.config import environment_prefix, variable_of
from pybernetes.operations.kind import components, kubeadm
from pybernetes.services.nodeagent.core.volumes.extra_mounts import ExtraMount

MOUNTS = [ExtraMount(Path("/home/ann/policies"), Path("/etc/kubernetes/policies"))]


def convert(*sections: str, component: str = "apiServer") -> tuple[dict[str, str], list[str]]:
    texts = (f"kind: ClusterConfiguration\n{component}: {each}" for each in sections)
    settings = kubeadm.settings([each for text in texts for each in kubeadm.merge_patch(text)])
    problems: list[str] = []
    variables = components.environment(settings, MOUNTS, problems.append)
    environment = {name.split("_", 2)[2]: value for name, value in variables.items()}
    return environment, [text.partition("extraArgs.")[2] for text in problems]


@pytest.mark.parametrize(
    "arguments",
    [
        "{service-node-port-range: 80-90, anonymous-auth: false, oidc-required-claim: 'a=1,b=2'}",
        "[{name: service-node-port-range, value: 80-90}, {name: anonymous-auth, value: 'false'},"
        " {name: oidc-required-claim, value: a=1}, {name: oidc-required-claim, value: b=2}]",
    ],
)
def test_a_mapping_and_a_list_give_the_same_settings(arguments: str) -> None:
    expected = {
        "NODE_PORT_RANGE": "80-90",
        "ANONYMOUS_AUTH": "false",
        "OIDC_REQUIRED_CLAIM": "a=1,b=2",
    }
    earlier = "{extraArgs: {anonymous-auth: true}}"
    assert convert(earlier, f"{{extraArgs: {arguments}}}") == (expected, [])


def test_files_are_found_through_volumes_and_mounts() -> None:
    assert convert("""
  extraVolumes: [{name: a, hostPath: /etc/kubernetes/policies, mountPath: /policies}]
  extraArgs:
    audit-policy-file: /policies/audit.yaml
    audit-log-path: /var/log/kubernetes/audit.log
    oidc-ca-file: /etc/ssl/absent.pem
""") == (
        {"AUDIT_POLICY_FILE": "/home/ann/policies/audit.yaml", "AUDIT_LOG_PATH": "logs/audit.log"},
        [
            "oidc-ca-file: /etc/ssl/absent.pem is not in the node's extraMounts",
        ],
    )


def test_unknown_and_fixed_arguments_are_refused() -> None:
    assert convert("{extraArgs: {event-ttl: 1m, profiling: false, client-ca-file: /a}}") == (
        {},
        [
            "event-ttl: the cluster has no such setting",
            "client-ca-file: the cluster sets it",
        ],
    )


@pytest.mark.parametrize(
    ("component", "section", "expected", "problems"),
    [
        (
            "controllerManager",
            "{extraArgs: {node-monitor-grace-period: 1m, cluster-signing-duration: 2h,"
            " horizontal-pod-autoscaler-sync-period: 500ms, controllers: '*,-nodeipam,-podgc',"
            " concurrent-job-syncs: 9, concurrent-gc-syncs: 8}}",
            {
                "NODE_MONITOR_GRACE_S": "60.0",
                "CLUSTER_SIGNING_DURATION_S": "7200",
                "HORIZONTAL_POD_AUTOSCALER_SYNC_PERIOD_S": "0.5",
                "CONTROLLERS": "*,-podgc",
                "CONCURRENT_SYNCS": "9",
            },
            [
                "controllers: -nodeipam: the cluster has no such controller",
            ],
        ),
        (
            "apiServer",
            "{extraArgs: {default-unreachable-toleration-seconds: 30,"
            " default-not-ready-toleration-seconds: 30}}",
            {"DEFAULT_TOLERATION_S": "30", "CONTROLLED_POD_TOLERATION_S": "30"},
            [],
        ),
        (
            "apiServer",
            "{extraArgs: {default-unreachable-toleration-seconds: 30}}",
            {"DEFAULT_TOLERATION_S": "30", "CONTROLLED_POD_TOLERATION_S": "30"},
            [f"{' and '.join(components.TOLERATION_FLAGS)}: must have the same value"],
        ),
        (
            "scheduler",
            "{extraArgs: {config: /etc/kubernetes/policies/s.yaml, leader-elect: false}}",
            {"CONFIG": "/home/ann/policies/s.yaml", "LEADER_ELECT": "false"},
            [],
        ),
        (
            "etcd",
            "{local: {extraArgs: {unsafe-no-fsync: 'True', data-dir: /tmp}}}",
            {"UNSAFE_NO_FSYNC": "True"},
            ["data-dir: the cluster sets it"],
        ),
    ],
)
def test_kubernetes_flags_become_ours(
    component: str, section: str, expected: dict[str, str], problems: list[str]
) -> None:
    assert convert(section, component=component) == (expected, problems)


def test_no_flag_of_the_cluster_overrides_an_argument() -> None:
    spec = ClusterSpec(Path("/c"), ports=defaultdict(int), kind_nodes=[{"name": "a"}], strict=False)
    variables = {
        variable_of(environment_prefix(process.program), flag.partition("=")[0]): "1"
        for process in plan.processes(spec)
        if process.program.removeprefix("pybernetes-") in components.SERVICES.values()
        for flag in process.flags
        if flag[2:].partition("=")[0].replace("-", "_") not in components.FIXED_FIELDS
    }
    assert "PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S" in variables
    assert launch.overridden(replace(spec, environment=variables), variables) == []
