from typing import Any

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.kind import config, create, unsupported

HEAD = "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n"


def parse(text: str) -> config.Cluster:
    return config.parse((HEAD + text).encode())


def fields_of(cluster: config.Cluster) -> dict[str, Any]:
    return create.spec_fields("a", cluster, image="", warn=print)


def problems_of(cluster: config.Cluster) -> list[str]:
    with pytest.raises(create.UnsupportedError) as caught:
        fields_of(cluster)
    return caught.value.problems


def test_nodes_are_named_and_tainted_as_by_kind() -> None:
    cluster = parse("nodes: [{role: worker}, {}, {role: worker}]")
    nodes = fields_of(cluster)["kind_nodes"]
    assert [(each["name"], each["taints"], each["mirrors"]) for each in nodes] == [
        ("a-worker", [], False),
        ("a-control-plane", [config.CONTROL_PLANE_TAINT], True),
        ("a-worker2", [], False),
    ]
    assert fields_of(parse("nodes:"))["kind_nodes"][0]["taints"] == []


def test_a_patch_replaces_the_taints_of_its_nodes() -> None:
    cluster = parse("""
nodes: [{}, {role: worker}]
kubeadmConfigPatches:
- "{kind: InitConfiguration, nodeRegistration: {taints: []}}"
- "{kind: JoinConfiguration, nodeRegistration: {taints: [{key: a, value: b, effect: NoExecute}]}}"
""")
    assert [config.taints(cluster, index) for index in (0, 1)] == [[], ["a=b:NoExecute"]]
    assert list(unsupported.problems(cluster, is_privileged=True)) == []


@pytest.mark.parametrize("name", ["A", "../a", "a-", "a" * 50])
def test_a_bad_name_is_refused(name: str) -> None:
    assert config.node_names("a" * 49, config.DEFAULT) == ["a" * 49 + "-control-plane"]
    with pytest.raises(ClusterError, match="cluster name"):
        config.node_names(name, config.DEFAULT)


def test_the_usual_ingress_config_is_supported() -> None:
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
    assert list(unsupported.problems(cluster, is_privileged=False)) == []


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


def test_json_patches_apply_after_merge_patches() -> None:
    fields = fields_of(
        parse("""
kubeadmConfigPatches:
- "{kind: ClusterConfiguration, apiServer: {certSANs: [a], extraArgs: {oidc-client-id: x}}}"
kubeadmConfigPatchesJSON6902:
- {group: kubeadm.k8s.io, version: v1beta4, kind: ClusterConfiguration, patch: "[
    {op: add, path: /apiServer/certSANs/-, value: b},
    {op: remove, path: /apiServer/extraArgs/oidc-client-id},
    {op: add, path: /scheduler/extraArgs/-, value: {name: leader-elect, value: 'false'}},
    {op: add, path: /networking/dnsDomain, value: k.test}]"}
""")
    )
    assert (fields["tls_sans"], fields["cluster_domain"]) == ("a,b", "k.test")
    assert fields["environment"] == {
        "PYBERNETES_SCHEDULER_LEADER_ELECT": "false",
        "PYBERNETES_APISERVER_SERVICE_ACCOUNT_ISSUER": "https://kubernetes.default.svc.k.test",
    }


def test_a_kubelet_has_the_control_planes_configuration_and_its_own_flags() -> None:
    fields = fields_of(
        parse("""
nodes:
- kubeadmConfigPatches: ["{kind: KubeletConfiguration, maxPods: 5}"]
- role: worker
  extraMounts: [{hostPath: /pods, containerPath: /static}]
  kubeadmConfigPatches:
  - |
    kind: JoinConfiguration
    nodeRegistration:
      name: second
      kubeletExtraArgs: {system-reserved: "cpu=1,memory=1Gi", eviction-hard: memory.available<5%,
        pod-max-pids: "9", seccomp-default: "true", allowed-unsafe-sysctls: "net.*,kernel.msg*",
        register-with-taints: "a=b:NoSchedule", pod-manifest-path: /static,
        container-log-max-size: 1Mi, cluster-dns: 169.254.20.10}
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
        (
            "networking: {podSubnet: 10.8.0.0/14, serviceSubnet: 10.96.0.0/12}",
            {"pod_cidr": "10.8.0.0/16", "service_cidr": "10.96.0.0/16"},
        ),
        (
            'kubeadmConfigPatches: ["{kind: ClusterConfiguration,'
            " networking: {serviceSubnet: '10.9.0.0/16,fd00::/112'}}\"]",
            {"service_cidr": "10.9.0.0/16", "service_cidr_ipv6": "fd00::/112"},
        ),
    ],
)
def test_the_clusters_ranges_lie_in_the_configs(text: str, expected: dict[str, str]) -> None:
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
    fields = fields_of(cluster)
    assert fields["kind_nodes"][0]["registries"] == [
        ["docker.io=cache.test:5000", "docker.io=other.test"],
        ["cache.test:5000", "own.test"],
    ]


def test_harmless_settings_change_nothing() -> None:
    cluster = parse("""
runtimeConfig: {api/alpha: false, apps/v1: "true"}
networking: {ipFamily: ipv4, disableDefaultCNI: false, kubeProxyMode: nftables, apiServerPort: -1}
containerdConfigPatches: ['plugins.cri.containerd.snapshotter = "native"']
kubeadmConfigPatches:
- |
  kind: ClusterConfiguration
  imageRepository: mirror.test
  etcd: {local: {dataDir: /tmp/etcd, extraArgs: {election-timeout: "5000"}}}
  apiServer:
    extraArgs: {v: "4", enable-aggregator-routing: "true", runtime-config: api/beta=false,
      service-account-signing-key-file: /etc/kubernetes/pki/sa.key}
  controllerManager: {extraArgs: {kube-api-qps: "100", profiling: "false"}}
- "{kind: KubeProxyConfiguration, conntrack: {maxPerCore: 0}}"
- "{kind: KubeletConfiguration, serializeImagePulls: false, cgroupDriver: systemd}"
- "{kind: InitConfiguration, nodeRegistration: {kubeletExtraArgs: {fail-swap-on: 'false'}}}"
""")
    any_port = {"api_port": 0}
    assert fields_of(cluster) | any_port == fields_of(config.DEFAULT) | any_port


def test_one_error_names_every_unsupported_setting() -> None:
    cluster = parse("""
runtimeConfig: {api/alpha: "true"}
kubeadmConfigPatches:
- "{kind: KubeProxyConfiguration, mode: ipvs}"
- "{kind: KubeletConfiguration, cgroupRoot: /a, resolvConf: /absent, failSwapOn: true}"
- "{kind: ClusterConfiguration, apiServer: {extraArgs: {allow-privileged: false}}}"
kubeadmConfigPatchesJSON6902: [{kind: ClusterConfiguration, patch: "[{op: remove, path: /a}]"}]
containerdConfigPatches: ['plugins.cri.containerd.default_runtime_name = "runsc"']
containerdConfigPatchesJSON6902: [a]
networking: {ipFamily: dual, apiServerAddress: 0.0.0.0, podSubnet: 10.1.0.0/24,
  serviceSubnet: 'fd00::/112,10.9.0.0/16', disableDefaultCNI: true, kubeProxyMode: none,
  dnsSearch: []}
nodes:
- extraMounts: [{hostPath: /a, containerPath: /b}, {hostPath: /a, containerPath: /etc/containerd}]
  extraPortMappings: [{containerPort: 1, protocol: SCTP}, {containerPort: 2, listenAddress: "::"}]
- role: worker
""")
    assert [text.rpartition(": ")[0] for text in problems_of(cluster)] == [
        "runtimeConfig.api/alpha",
        "kubeadmConfigPatches: remove /a",
        "kubeadmConfigPatches: KubeProxyConfiguration.mode",
        "nodes[0].extraMounts[1]",
        "nodes[0].extraPortMappings[0]",
        "nodes[0].extraPortMappings[1].listenAddress ::",
        "containerdConfigPatches: plugins.cri.containerd.default_runtime_name",
        "containerdConfigPatchesJSON6902",
        "networking.ipFamily dual",
        "networking.apiServerAddress 0.0.0.0",
        "networking.disableDefaultCNI",
        "networking.kubeProxyMode none",
        "networking.dnsSearch",
        "networking.podSubnet 10.1.0.0/24",
        "networking.serviceSubnet fd00::/112",
        "kubeadmConfigPatches: apiServer.extraArgs.allow-privileged",
        "kubeadmConfigPatches: KubeletConfiguration.cgroupRoot",
        "kubeadmConfigPatches: KubeletConfiguration.resolvConf",
        "kubeadmConfigPatches: KubeletConfiguration.failSwapOn",
    ]


def test_a_mount_among_the_node_images_files_may_serve_a_flag() -> None:
    cluster = parse("""
nodes: [{extraMounts: [{hostPath: /ca.pem, containerPath: /etc/ssl/certs/dex.pem}]}]
kubeadmConfigPatches:
- "{kind: ClusterConfiguration, apiServer: {extraArgs: {oidc-ca-file: /etc/ssl/certs/dex.pem}}}"
""")
    assert fields_of(cluster)["environment"] == {"PYBERNETES_APISERVER_OIDC_CA_FILE": "/ca.pem"}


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
