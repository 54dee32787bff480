import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.kind import config, create

HEAD = "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n"


def parse(text: str) -> config.Cluster:
    return config.parse((HEAD + text).encode())


def test_nodes_are_named_and_tainted_as_by_kind() -> None:
    cluster = parse("nodes: [{role: worker}, {}, {role: worker}]")
    nodes = create.spec_fields("a", cluster, print)["kind_nodes"]
    assert [(each["name"], each["taints"], each["mirrors"]) for each in nodes] == [
        ("a-worker", [], False),
        ("a-control-plane", [config.TAINT], True),
        ("a-worker2", [], False),
    ]
    assert create.spec_fields("a", parse("nodes:"), print)["kind_nodes"][0]["taints"] == []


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
    (node,) = create.spec_fields("a", cluster, print)["kind_nodes"]
    assert node["port_mappings"] == [["127.0.0.1", 8443, 443, "TCP"]]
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
    assert list(config.warnings(cluster, is_privileged=True)) == [
        "kubeadmConfigPatches[0]: nodeRegistration.kubeletExtraArgs.v is ignored: the cluster has"
        " no such setting"
    ]


def test_every_unsupported_setting_gets_a_warning() -> None:
    cluster = parse("""
runtimeConfig: {api/alpha: "false"}
kubeadmConfigPatches: ["{kind: KubeletConfiguration, maxPods: 5}"]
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
        "kubeadmConfigPatches[0]:",
        "nodes[1].kubeadmConfigPatches[0]:",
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
        ("nodes: [", "not YAML"),
    ],
)
def test_an_invalid_config_is_rejected_with_the_cause(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message.replace("[", r"\[")):
        parse(text)
