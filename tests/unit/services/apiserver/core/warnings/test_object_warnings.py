"""API warnings for valid but problematic objects, with Kubernetes' messages."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json, Resource
from pybernetes.services.apiserver.core.warnings import object_warnings
from tests.support.writes import create, pod_template, update

GROUPS = {"Deployment": "apps/v1", "StatefulSet": "apps/v1", "Job": "batch/v1"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
MATCHES_NONE = "a null labelSelector results in matching no pod"
USE_FIELD = 'non-functional in v1.27+; use the "seccompProfile" field instead'
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1500m"}}}
C = "spec.containers"


def resource(obj: Json) -> Resource:
    group, _, version = obj["apiVersion"].rpartition("/")
    return Resource(group, version, obj["kind"], f"{obj['kind'].lower()}s", namespaced=True)


def warnings_of(kind: str, **parts: Any) -> list[str]:
    """Return the warnings for a new object."""
    obj = create(kind, GROUPS.get(kind, "v1"), **parts)
    return object_warnings.of_new(resource(obj), obj)


def pod_warnings(**spec: Any) -> list[str]:
    return warnings_of("Pod", spec=pod_template(**spec)["spec"])


def container(name: str = "c", **parts: Any) -> Json:
    return {"name": name, "image": "a", **parts}


def test_only_the_coredns_configmaps_are_checked_as_corefiles() -> None:
    def of(name: str, namespace: str, text: str = "log", **parts: Any) -> list[str]:
        metadata = {"name": name, "namespace": namespace}
        obj = {"metadata": metadata, "data": {"a.override": text}, **parts}
        return object_warnings.of_write(
            resource({"apiVersion": "v1", "kind": "ConfigMap"}), obj, obj
        )

    assert of("other", "kube-system") == of("coredns", "default") == []
    assert "line 1: 'log' is ignored" in of("coredns", "kube-system")[0]
    assert of("coredns-custom", "kube-system", "hosts {", binaryData={"b.server": "//4="}) == [
        "binaryData[b.server]: ignored: cluster DNS reads only UTF-8 text in data",
        "data[a.override]: line 1: the { is not closed; cluster DNS keeps the last valid settings",
    ]


def test_ordinary_objects_have_no_warnings() -> None:
    port = {"containerPort": 80, "protocol": "TCP"}
    ports = [port, port | {"protocol": "UDP"}]
    assert pod_warnings(containers=[container(ports=ports, env=[{"name": "A"}])]) == []
    assert warnings_of("Node", spec={"podCIDR": "10.0.0.0/24"}) == []
    assert warnings_of("ConfigMap") == []


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"nodeSelector": {"beta.kubernetes.io/os": "linux"}}, [
            'spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use '
            '"kubernetes.io/os" instead',
        ]),
        ({"affinity": {"nodeAffinity": {PREFERRED: [{"weight": 1, "preference": {
            "matchExpressions": [{"key": "a", "operator": "In", "values": ["-"]}]
        }}]}}}, [
            f"spec.affinity.nodeAffinity.{PREFERRED}[0].preference.matchExpressions[0].values[0]: "
            "- is invalid, a valid label must be an empty string or consist of alphanumeric "
            "characters, '-', '_' or '.', and must start and end with an alphanumeric character "
            "(e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is "
            "'(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')",
        ]),
        ({"affinity": {"podAffinity": {REQUIRED: [{"topologyKey": "a"}]}}}, [
            f"spec.affinity.podAffinity.{REQUIRED}[0].labelSelector: {MATCHES_NONE}",
        ]),
        ({"topologySpreadConstraints": [
            {"maxSkew": 1, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule"}
        ]}, [f"spec.topologySpreadConstraints[0].labelSelector: {MATCHES_NONE}"]),
        ({"volumes": [{"name": "v", "gitRepo": {"repository": "r"}}]}, [
            "spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
        ]),
        ({"volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": CLAIM}}}]}, [
            "spec.volumes[0].ephemeral.volumeClaimTemplate.spec.resources.requests[storage]: "
            'fractional byte value "1500m" is invalid, must be an integer',
        ]),
        ({"hostAliases": [{"ip": "2001:DB8::1"}, {"ip": "2001:DB8::1"}]}, [
            'spec.hostAliases[1].ip: duplicate ip "2001:DB8::1"',
            *(
                f'spec.hostAliases[{n}].ip: IPv6 address "2001:DB8::1" should be in RFC 5952 '
                'canonical format ("2001:db8::1")'
                for n in range(2)
            ),
        ]),
        ({"imagePullSecrets": [{"name": "a"}, {"name": "a"}, {}]}, [
            'spec.imagePullSecrets[1].name: duplicate name "a"',
            'spec.imagePullSecrets[2].name: invalid empty name ""',
        ]),
        ({"containers": [container(resources={"limits": {"memory": "100m"}})]}, [
            f'{C}[0].resources.{kind}[memory]: fractional byte value "100m" is invalid, must be an '
            "integer"
            for kind in ("limits", "requests")
        ]),
    ],
)  # fmt: skip
def test_questionable_pod_fields_get_warnings(spec: Json, expected: list[str]) -> None:
    assert pod_warnings(**spec) == expected


def test_duplicate_env_var_warns_unless_it_extends_the_previous() -> None:
    def redefine(value: str) -> list[str]:
        env = [{"name": "A", "value": "a"}, {"name": "A", "value": value}]
        return pod_warnings(containers=[container(env=env)])

    hides = 'hides previous definition of "A", which may be dropped when using apply'
    assert redefine("$(A)b") == []
    assert redefine("b") == redefine("$(A)") == [f"{C}[0].env[1]: {hides}"]


def test_duplicate_or_ambiguous_container_ports_get_warnings() -> None:
    http = {"name": "http", "containerPort": 80}
    both = [container("a", ports=[http]), container("b", ports=[http])]
    assert pod_warnings(containers=both) == [
        f"{C}[1].ports[0]: duplicate port definition with {C}[0].ports[0]",
        f'{C}[1].ports[0]: duplicate port name "http" with {C}[0].ports[0], services and probes '
        f"that select ports by name will use {C}[0].ports[0]",
    ]
    on_host = [{"containerPort": 80}, {"containerPort": 80, "hostPort": 80}]
    assert pod_warnings(containers=[container(ports=on_host)]) == [
        f"{C}[0].ports[1]: overlapping port definition with {C}[0].ports[0]"
    ]
    at = {"containerPort": 80, "hostPort": 80, "hostIP": "1.2.3.4"}
    assert pod_warnings(containers=[container(ports=[on_host[1], at])]) == [
        f"{C}[0].ports[1]: dangerously ambiguous port definition with {C}[0].ports[0]"
    ]
    assert pod_warnings(containers=[container(ports=[{"containerPort": 80, "hostIP": "::1"}])]) == [
        f"{C}[0].ports[0]: hostIP set without hostPort: "
        "{Name: HostPort:0 ContainerPort:80 Protocol:TCP HostIP:::1}"
    ]


def test_overlapping_volume_paths_get_warnings() -> None:
    items = [{"key": "a", "path": "dir/"}, {"key": "b", "path": "dir/b"}, {"key": "c", "path": "e"}]
    config_map_volume = {"name": "v", "configMap": {"name": "c", "items": items}}
    token = {"serviceAccountToken": {"path": "dir"}}
    sources = [token, {"secret": {"name": "s", "items": items[1:]}}]
    assert pod_warnings(
        volumes=[config_map_volume, {"name": "p", "projected": {"sources": sources}}],
        serviceAccountName="a",
    ) == [
        'volume "v" (ConfigMap "c"): overlapping paths: "dir/b" with "dir"',
        'volume "p" (Projected): overlapping paths: "dir/b" (Secret "s") with "dir" '
        "(ServiceAccountToken)",
    ]


def test_annotations_replaced_by_fields_get_deprecation_warnings() -> None:
    annotations = {
        "security.alpha.kubernetes.io/sysctls": "a=b",
        "seccomp.security.alpha.kubernetes.io/pod": "runtime/default",
    }
    metadata = {"annotations": annotations}
    assert warnings_of("Pod", metadata=metadata, spec=pod_template()["spec"]) == [
        "metadata.annotations[security.alpha.kubernetes.io/sysctls]: non-functional in v1.11+; use "
        'the "sysctls" field instead',
        f"metadata.annotations[seccomp.security.alpha.kubernetes.io/pod]: {USE_FIELD}",
    ]
    ingress_metadata = {"name": "a", "annotations": {"kubernetes.io/ingress.class": "nginx"}}
    ingresses = Resource("networking.k8s.io", "v1", "Ingress", "ingresses", namespaced=True)
    assert object_warnings.of_new(ingresses, {"metadata": ingress_metadata}) == [
        'annotation "kubernetes.io/ingress.class" is deprecated, '
        "please use 'spec.ingressClassName' instead"
    ]
    with_both = {"metadata": ingress_metadata, "spec": {"ingressClassName": "nginx"}}
    assert object_warnings.of_new(ingresses, with_both) == []


def test_pod_name_that_is_not_a_dns_label_gets_a_warning() -> None:
    [warning] = warnings_of("Pod", name="a.b", spec=pod_template()["spec"])
    assert warning.startswith(
        "metadata.name: this is used in the Pod's hostname, which can result in surprising "
        "behavior; a DNS label is recommended: [must not contain dots]"
    )


def workload(**spec: Any) -> Json:
    return {"selector": {"matchLabels": {"app": "web"}}, "template": pod_template(), **spec}


def test_template_warnings_appear_on_create_and_spec_change() -> None:
    template = pod_template(terminationGracePeriodSeconds=-1)
    expected = (
        "spec.template.spec.terminationGracePeriodSeconds: must be >= 0; negative values are "
        "invalid and will be treated as 1"
    )
    old = create("Deployment", "apps/v1", spec=workload(template=template))
    assert object_warnings.of_write(resource(old), old, None) == [expected]
    same = update(old, lambda new: new["metadata"].update(labels={"a": "b"}))
    assert object_warnings.of_write(resource(old), same, old) == []
    scaled = update(old, lambda new: new["spec"].update(replicas=2))
    assert object_warnings.of_write(resource(old), scaled, old) == [expected]


def test_stateful_set_warns_of_negative_revision_history_limit() -> None:
    templates = [{"metadata": {"name": "a"}, "spec": CLAIM}]
    spec = workload(serviceName="web", revisionHistoryLimit=-1, volumeClaimTemplates=templates)
    assert warnings_of("StatefulSet", spec=spec) == [
        "spec.volumeClaimTemplates[0].resources.requests[storage]: fractional byte value "
        '"1500m" is invalid, must be an integer',
        "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value "
        ">= 0 is recommended",
    ]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"clusterIP": "None"}, []),
        ({"clusterIP": "None", "externalIPs": ["1.2.3.4"], "sessionAffinity": "ClientIP"}, [
            "spec.externalIPs is ignored for headless services",
            "spec.SessionAffinity is ignored for headless services",
        ]),
        ({"externalName": "a.b"}, [
            'spec.externalName is ignored when spec.type is not "ExternalName"',
        ]),
        ({"type": "LoadBalancer", "loadBalancerSourceRanges": ["2001:DB8::/64"]}, [
            'spec.loadBalancerSourceRanges[0]: IPv6 CIDR value "2001:DB8::/64" should be in RFC '
            '5952 canonical format ("2001:db8::/64")',
        ]),
    ],
)  # fmt: skip
def test_ignored_service_fields_get_warnings(spec: Json, expected: list[str]) -> None:
    assert warnings_of("Service", spec={"ports": [{"port": 80}], **spec}) == expected


def test_deprecated_pv_source_and_recycle_policy_get_warnings() -> None:
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "persistentVolumeReclaimPolicy": "Recycle",
        "rbd": {"monitors": ["m"], "image": "i"},
    }
    assert warnings_of("PersistentVolume", spec=spec) == [
        "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, "
        "the recommended approach is to use dynamic provisioning.",
        "spec.rbd: deprecated in v1.28, non-functional in v1.31+",
    ]


def test_data_source_that_is_dropped_gives_a_warning() -> None:
    pvcs = resource({"apiVersion": "v1", "kind": "PersistentVolumeClaim"})
    source = {"kind": "VolumeSnapshot", "name": "a"}
    (warning,) = object_warnings.of_request(pvcs, {"spec": {"dataSource": source}})
    assert warning.startswith("spec.dataSource: ignored")
    source["apiGroup"] = "snapshot.storage.k8s.io"
    assert object_warnings.of_request(pvcs, {"spec": {"dataSource": source}}) == []


UPPER = "2001:DB8::1"
NOT_CANONICAL = f'IPv6 address "{UPPER}" should be in RFC 5952 canonical format ("2001:db8::1")'
BLOCK = {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.0.0.1/24"]}}


@pytest.mark.parametrize(
    ("group", "plural", "obj", "expected"),
    [
        ("", "endpoints", {"subsets": [{"addresses": [{"ip": "10.0.0.1"}, {"ip": UPPER}]}]},
         f"subsets[0].addresses[1].ip: {NOT_CANONICAL}"),
        ("discovery.k8s.io", "endpointslices", {"endpoints": [{"addresses": [UPPER]}]},
         f"endpoints[0].addresses[0]: {NOT_CANONICAL}"),
        ("discovery.k8s.io", "endpointslices", {"addressType": "FQDN"},
         "spec.addressType: FQDN endpoints are deprecated"),
        ("networking.k8s.io", "networkpolicies", {"spec": {"egress": [{"to": [{}, BLOCK]}]}},
         'spec.egress[0].to[1].ipBlock.except[0]: CIDR value "10.0.0.1/24" is ambiguous in this '
         'context (should be "10.0.0.0/24" or "10.0.0.1/32"?)'),
    ],
)  # fmt: skip
def test_unusual_addresses_get_warnings(group: str, plural: str, obj: Json, expected: str) -> None:
    assert object_warnings.of_new(Resource(group, "v1", "", plural, True), obj) == [expected]


def test_unusual_addresses_in_a_status_get_warnings() -> None:
    pod = {"apiVersion": "v1", "kind": "Pod", "status": {"podIPs": [{"ip": UPPER}]}}
    assert object_warnings.of_status(resource(pod), pod) == [
        f"status.podIPs[0].ip: {NOT_CANONICAL}"
    ]


def test_an_update_warns_of_mountable_secrets_only_if_it_adds_the_annotation() -> None:
    key = "kubernetes.io/enforce-mountable-secrets"
    plain = create("ServiceAccount")
    added = update(plain, lambda new: new["metadata"].update(annotations={key: "true"}))
    changed = update(added, lambda new: new["metadata"].update(annotations={key: "false"}))
    (warning,) = object_warnings.of_write(resource(plain), added, plain)
    assert warning.startswith(f"metadata.annotations[{key}]: deprecated")
    assert object_warnings.of_write(resource(plain), changed, added) == []
    assert object_warnings.of_write(resource(plain), plain, added) == []
