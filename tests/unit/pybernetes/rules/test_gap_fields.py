"""Which objects rely on which gaps."""

import msgspec
import pytest
import yaml

from pybernetes.api.core_v1 import PodSpec
from pybernetes.rules import gap_fields

MOUNT = "volumeMounts: [{name: v, mountPath: /v}]"
NON_ROOT = f"containers: [{{name: a, securityContext: {{runAsNonRoot: true}}, {MOUNT}}}]"
TWO = "containers: [{name: a}, {name: b}]"
DISK_LIMIT = "resources: {limits: {ephemeral-storage: 1Gi}}"
READ_ONLY = "securityContext: {readOnlyRootFilesystem: true}"
SCTP_PORT = "containers: [{name: a, ports: [{containerPort: 1, hostPort: 1, protocol: SCTP}]}]"
PODS = {
    "containers: [{name: a}]": [],
    "securityContext: {fsGroup: 0}": ["user-ids"],
    "securityContext: {supplementalGroups: [7]}": ["user-ids"],
    f"{NON_ROOT}, volumes: [{{name: v, secret: {{defaultMode: 0644}}}}]": [],
    f"{NON_ROOT}, volumes: [{{name: v, secret: {{defaultMode: 0400}}}}]": ["user-ids"],
    f"{NON_ROOT}, volumes: [{{name: v, configMap: {{defaultMode: 0744}}}}]": ["user-ids"],
    f"{NON_ROOT}, volumes: [{{name: w, secret: {{defaultMode: 0400}}}}]": [],
    f"{NON_ROOT}, volumes: [{{name: v, projected: {{sources: [{{secret: {{items:"
    " [{key: k, path: p, mode: 0600}]}}]}}]": ["user-ids"],
    f"containers: [{{name: a, {MOUNT}}}], volumes: [{{name: v, secret: {{defaultMode: 0}}}}]": [],
    f"{NON_ROOT}, volumes: [{{name: v, emptyDir: {{}}}}]": [],
    f"{NON_ROOT}, volumes: [{{name: v, emptyDir: {{}}}}],"
    f" initContainers: [{{name: i, securityContext: {{runAsUser: 0}}, {MOUNT}}}]": ["user-ids"],
    "containers: [{name: a}], shareProcessNamespace: true": [],
    f"{TWO}, shareProcessNamespace: true": ["process-namespace"],
    f"{TWO}, resources: {{limits: {{memory: 1Gi}}}}": ["pod-memory-limit"],
    f"{TWO}, resources: {{limits: {{cpu: '1'}}}}": [],
    "containers: [{name: a, securityContext: {capabilities: {add: [CHOWN]}}}]": [],
    "containers: [{name: a, securityContext: {capabilities: {add: [NET_ADMIN]}}}]": [
        "capabilities"
    ],
    f"containers: [{{name: a, {DISK_LIMIT}}}]": ["ephemeral-storage"],
    f"containers: [{{name: a, {DISK_LIMIT}, {READ_ONLY}}}]": [],
    SCTP_PORT: ["sctp"],
    f"{SCTP_PORT}, hostNetwork: true": [],
}


@pytest.mark.parametrize(("text", "gaps"), PODS.items())
def test_the_api_server_and_a_node_find_the_same_gaps_for_a_pod(text, gaps):
    spec = yaml.safe_load(f"{{{text}}}")
    as_on_node = msgspec.to_builtins(msgspec.convert(spec, PodSpec))
    for tree in (spec, as_on_node):
        assert [reliance.gap for reliance in gap_fields.of_pod_spec(tree)] == gaps


@pytest.mark.parametrize(
    ("spec", "gaps"),
    [
        ({"ports": [{"protocol": "UDP"}], "ipFamilies": ["IPv4"]}, []),
        ({"ports": [{"protocol": "SCTP"}]}, ["sctp"]),
        ({"ports": [{"protocol": "SCTP"}], "clusterIP": "None"}, []),
        ({"ipFamilies": ["IPv6"]}, ["ipv6"]),
        ({"ipFamilies": ["IPv6"], "ipFamilyPolicy": "PreferDualStack"}, []),
    ],
)
def test_a_service_relies_on_a_gap_only_if_it_would_get_no_traffic(spec, gaps):
    assert [reliance.gap for reliance in gap_fields.of_service({"spec": spec})] == gaps
