"""The API server arguments of kubeadm patches."""

from collections import defaultdict
from pathlib import Path

import pytest

from pybernetes.cluster import plan
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.kind import api_server, kubeadm
from pybernetes.services.nodeagent.core.volumes.extra_mounts import ExtraMount

MOUNTS = [ExtraMount(Path("/home/ann/policies"), Path("/etc/kubernetes/policies"))]


def convert(*sections: str) -> tuple[dict[str, str], list[str]]:
    patches = [kubeadm.parse(f"kind: ClusterConfiguration\napiServer: {x}") for x in sections]
    settings = api_server.settings(patches, MOUNTS)
    environment = {k.removeprefix(api_server.PREFIX): v for k, v in settings.environment.items()}
    return environment, [text.partition("extraArgs.")[2] for text in settings.warnings]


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
            "audit-log-path is not in extraMounts: using the cluster's logs/audit.log",
            "oidc-ca-file is ignored: /etc/ssl/absent.pem is not in the node's extraMounts",
        ],
    )


def test_unknown_and_fixed_arguments_get_a_warning() -> None:
    assert convert("{extraArgs: {profiling: false, client-ca-file: /a}}") == (
        {},
        [
            "profiling is ignored: the API server has no such setting",
            "client-ca-file is ignored: the cluster sets it",
        ],
    )


def test_every_flag_that_the_cluster_sets_is_fixed() -> None:
    spec = ClusterSpec(Path("/c"), ports=defaultdict(int), kind_nodes=[{"name": "a"}])
    (process,) = (each for each in plan.processes(spec) if each.name == "apiserver")
    names = {flag[2:].partition("=")[0].replace("-", "_") for flag in process.flags}
    assert names - set(api_server.FIXED) == set()
