from typing import Any

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.kind import config, create

HEAD = "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n"


def parse(text: str) -> config.Cluster:
    return config.parse((HEAD + text).encode())


def fields_of(cluster: config.Cluster) -> tuple[dict[str, Any], list[str]]:
    """Return the fields of ClusterSpec, and the warnings without their prefix."""
    warnings = list(config.warnings(cluster, is_privileged=True))
    fields = create.spec_fields("a", cluster, warn=warnings.append, log=warnings.append)
    return fields, [text.partition("ConfigPatches: ")[2] for text in warnings]


def test_nodes_are_named_and_tainted_as_by_kind() -> None:
    cluster = parse("nodes: [{role: worker}, {}, {role: worker}]")
    nodes = create.spec_fields("a", cluster, warn=print, log=print)["kind_nodes"]
    assert [(each["name"], each["taints"], each["mirrors"]) for each in nodes] == [
        ("a-worker", [], False),
        ("a-control-plane", [config.CONTROL_PLANE_TAINT], True),
        ("a-worker2", [], False),
    ]
    assert (
        create.spec_fields("a", parse("nodes:"), warn=print, log=print)["kind_nodes"][0]["taints"]
        == []
    )


def test_a_patch_replaces_the_taints_of_its_nodes() -> None:
    cluster = parse("""
nodes: [{}, {role: worker}]
kubeadmConfigPatches:
- "{kind: InitConfiguration, nodeRegistration: {taints: []}}"
- "{kind: JoinConfiguration, nodeRegistration: {taints: [{key: a, value: b, effect: NoExecute}]}}"
""")
    assert [config.taints(cluster, index) for index in (0, 1)] == [[], ["a=b:NoExecute"]]
    assert list(config.warnings(cluster, is_privileged=True)) == []


@pytest.mark.parametrize("name", ["A", "../a", "a-", "a" * 50])
def test_a_bad_name_is_refused(name: str) -> None:
    assert config.node_names("a" * 49, config.DEFAULT) == ["a" * 49 + "-control-plane"]
    with pytest.raises(ClusterError, match="cluster name"):
        config.node_names(name, config.DEFAULT)


def test_the_usual_ingress_config_is_supported_without_a_warning() -> None:
    cluster = parse("""
nodes:
- labels: {ssd: true}
  kubeadmConfigPatches:
  - |
    kind: InitConfiguration
    nodeRegistration: {kubeletExtraArgs: {node-labels: "ingress-ready=true"}}
  extraPortMappings: [{containerPort: 80, hostPort: 80}, {containerPort: 443, hostPort: 8443}]
""")
    assert config.labels(cluster, 0) == {
        "node-role.kubernetes.io/control-plane": "",
        "ingress-ready": "true",
        "ssd": "true",
    }
    (node,) = create.spec_fields("a", cluster, warn=print, log=print)["kind_nodes"]
    assert node["port_mappings"] == [["127.0.0.1", 80, 80, "TCP"], ["127.0.0.1", 8443, 443, "TCP"]]
    assert list(config.warnings(cluster, is_privileged=False)) == []


def test_the_clusters_patches_label_the_nodes_of_their_kind() -> None:
    cluster = parse("""
nodes: [{}, {role: worker}]
kubeadmConfigPatches:
- |
  kind: InitConfiguration
  nodeRegistration: {kubeletExtraArgs: {node-labels: "a=1"}}
  ---
  kind: JoinConfiguration
  nodeRegistration: {kubeletExtraArgs: [{name: node-labels, value: "b=2"}, {name: v, value: "4"}]}
""")
    assert config.labels(cluster, 0) == {"node-role.kubernetes.io/control-plane": "", "a": "1"}
    assert config.labels(cluster, 1) == {"b": "2"}
    assert fields_of(cluster)[1] == [
        "nodeRegistration.kubeletExtraArgs.v is ignored: the cluster has no such setting"
    ]


def test_json_patches_apply_after_merge_patches() -> None:
    fields, warnings = fields_of(
        parse("""
kubeadmConfigPatches:
- "{kind: ClusterConfiguration, apiServer: {certSANs: [a], extraArgs: {oidc-client-id: x}}}"
kubeadmConfigPatchesJSON6902:
- {group: kubeadm.k8s.io, version: v1beta4, kind: ClusterConfiguration, patch: "[
    {op: add, path: /apiServer/certSANs/-, value: b},
    {op: remove, path: /apiServer/extraArgs/oidc-client-id},
    {op: add, path: /scheduler/extraArgs/-, value: {name: leader-elect, value: 'false'}},
    {op: add, path: /networking/dnsDomain, value: k.test},
    {op: add, path: /dns/imageTag, value: v1}]"}
""")
    )
    assert (fields["tls_sans"], fields["cluster_domain"]) == ("a,b", "k.test")
    assert fields["environment"] == {
        "PYBERNETES_SCHEDULER_LEADER_ELECT": "false",
        "PYBERNETES_APISERVER_SERVICE_ACCOUNT_ISSUER": "https://kubernetes.default.svc.k.test",
    }
    assert warnings == [
        "add /dns/imageTag is ignored: it does not apply to the ClusterConfiguration"
    ]


def test_a_kubelet_has_the_control_planes_configuration_and_its_own_flags() -> None:
    fields, warnings = fields_of(
        parse("""
nodes:
- kubeadmConfigPatches: ["{kind: KubeletConfiguration, maxPods: 5, cgroupRoot: /a, port: 1}"]
- role: worker
  extraMounts: [{hostPath: /pods, containerPath: /static}]
  kubeadmConfigPatches:
  - |
    kind: JoinConfiguration
    nodeRegistration:
      name: second
      kubeletExtraArgs: {system-reserved: "cpu=1,memory=1Gi", eviction-hard: memory.available<5%,
        pod-max-pids: "9", seccomp-default: "true", allowed-unsafe-sysctls: "net.*,kernel.msg*",
        register-with-taints: "a=b:NoSchedule", pod-manifest-path: /static, resolv-conf: /absent,
        container-log-max-size: 1Mi, cluster-dns: 169.254.20.10, register-node: "false"}
""")
    )
    first, second = fields["kind_nodes"]
    assert (first["kubelet"], second["name"]) == ({"maxPods": 5}, "second")
    assert second["kubelet"] == {
        "maxPods": 5,
        "systemReserved": {"cpu": "1", "memory": "1Gi"},
        "evictionHard": {"memory.available": "5%"},
        "podPidsLimit": 9,
        "seccompDefault": True,
        "allowedUnsafeSysctls": ["net.*", "kernel.msg*"],
        "registerWithTaints": [{"key": "a", "value": "b", "effect": "NoSchedule"}],
        "staticPodPath": "/pods",
        "containerLogMaxSize": "1Mi",
        "clusterDNS": ["169.254.20.10"],
    }
    ignored = [text.split()[0].rpartition(".")[2] for text in warnings]
    assert ignored == ["cgroupRoot", "port", "resolv-conf", "register-node"]


@pytest.mark.parametrize(
    ("patch", "message"),
    [
        ("{kind: KubeletConfiguration, maxPods: many}", "maxPods: Expected `int`"),
        ("{kind: ClusterConfiguration, networking: {dnsDomain: A_B}}", "networking.dnsDomain"),
        ("{kind: JoinConfiguration, nodeRegistration: {name: same}}", "must be unique"),
        (
            "{kind: ClusterConfiguration,"
            " controllerManager: {extraArgs: {node-monitor-period: 5}}}",
            "controllerManager.extraArgs.node-monitor-period",
        ),
    ],
)
def test_an_invalid_value_is_refused_before_anything_starts(patch: str, message: str) -> None:
    nodes = "nodes: [{}, {role: worker}, {role: worker}]"
    with pytest.raises(ClusterError, match=message):
        fields_of(parse(f'{nodes}\nkubeadmConfigPatches: ["{patch}"]'))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("networking: {ipFamily: dual}", {"service_cidr_ipv6": "fd00:10:96::/112"}),
        ("networking: {ipFamily: ipv6, serviceSubnet: 'fd00::/112'}", {}),
        (
            'kubeadmConfigPatches: ["{kind: ClusterConfiguration,'
            " networking: {serviceSubnet: 'fd00::/112,10.9.0.0/16'}}\"]",
            {"service_cidr": "10.9.0.0/16", "service_cidr_ipv6": "fd00::/112"},
        ),
    ],
)
def test_a_dual_stack_config_has_an_ipv6_service_range(text: str, expected: dict[str, str]) -> None:
    assert config.subnets(parse(text).networking, is_privileged=True) == expected


def test_containerd_patches_set_mirrors_and_insecure_registries() -> None:
    cluster = parse("""
containerdConfigPatches:
- |
  [plugins.cri.registry]
  config_path = "/etc/containerd/certs.d"
  mirrors."docker.io".endpoint = ["http://cache.test:5000", "https://other.test"]
  configs."own.test".tls.insecure_skip_verify = true
""")
    fields, (warning,) = fields_of(cluster)
    assert fields["kind_nodes"][0]["registries"] == [
        ["docker.io=cache.test:5000", "docker.io=other.test"],
        ["cache.test:5000", "own.test"],
    ]
    assert warning.startswith("plugins.cri.registry.config_path is ignored")


def test_every_unsupported_setting_gets_a_warning() -> None:
    cluster = parse("""
runtimeConfig: {api/alpha: "false"}
kubeadmConfigPatches: ["{kind: KubeProxyConfiguration, mode: ipvs}"]
containerdConfigPatchesJSON6902: [a]
networking: {ipFamily: dual, apiServerAddress: 0.0.0.0, podSubnet: 10.1.0.0/16,
  serviceSubnet: 10.96.0.0/12, disableDefaultCNI: true, kubeProxyMode: ipvs, dnsSearch: []}
nodes:
- extraMounts: [{hostPath: /a, containerPath: /b}, {hostPath: /a, containerPath: /var/lib/etcd}]
  extraPortMappings: [{containerPort: 1, protocol: SCTP}, {containerPort: 2, listenAddress: "::"}]
- role: worker
  kubeadmConfigPatches: ["{kind: ClusterConfiguration, apiServer: {extraArgs: {v: 2}}}"]
""")
    assert [text.split()[0] for text in config.warnings(cluster, is_privileged=True)] == [
        "runtimeConfig.api/alpha",
        "kubeadmConfigPatches:",
        "nodes[1].kubeadmConfigPatches:",
        "containerdConfigPatchesJSON6902",
        "networking.ipFamily",
        "networking.apiServerAddress",
        "networking.serviceSubnet",
        "networking.disableDefaultCNI",
        "networking.kubeProxyMode",
        "networking.dnsSearch",
        "nodes[0].extraMounts[1]",
        "nodes[0].extraPortMappings[0]",
        "nodes[0].extraPortMappings[1].listenAddress",
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("node: []", "unknown field `node`"),
        ("nodes: [{role: worker}]", "at least one control-plane node"),
        ("nodes: [{role: master}]", "nodes[0].role"),
        ("nodes: [{labels: {a: b c}}]", "nodes[0].labels: a=b c"),
        ("nodes: [{extraPortMappings: [{containerPort: 65536}]}]", "containerPort"),
        ("nodes: [{extraMounts: [{hostPath: a, containerPath: b}]}]", "containerPath"),
        ("kubeadmConfigPatches: [a]", "kubeadmConfigPatches[0]: must be a mapping with a kind"),
        ("kubeadmConfigPatches: ['{kind: A, extraArgs: [a]}']", "must have a name and a value"),
        (
            "kubeadmConfigPatches: ['{kind: InitConfiguration, nodeRegistration: {taints: [a]}}']",
            "nodeRegistration.taints: each item must have a key and an effect",
        ),
        (
            "kubeadmConfigPatchesJSON6902: [{kind: A, patch: '[1]'}]",
            "JSON6902[0]: patch: each item",
        ),
        ("containerdConfigPatches: ['[a']", "containerdConfigPatches: Expected"),
        ("nodes: [", "not YAML"),
    ],
)
def test_an_invalid_config_is_rejected_with_the_cause(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message.replace("[", r"\[")):
        parse(text)
