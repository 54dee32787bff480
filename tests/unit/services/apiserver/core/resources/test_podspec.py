"""Validation of pod DNS, host networking, resource claims and annotations."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import CONTAINER, create, create_errors, pod_template

NOT_AN_IP = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
SAME_PORT = "must match `containerPort` when `hostNetwork` is true"
SECCOMP = "seccomp.security.alpha.kubernetes.io/pod"
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io"
COST = "controller.kubernetes.io/pod-deletion-cost"


def errors(**spec: Any) -> list[str]:
    return create_errors("Pod", spec=pod_template(**spec)["spec"])


@pytest.mark.parametrize(
    ("spec", "messages"),
    [
        ({"dnsPolicy": "None"}, [
            "dnsConfig: Required value: must provide `dnsConfig` when `dnsPolicy` is None",
        ]),
        ({"dnsPolicy": "None", "dnsConfig": {}}, [
            "dnsConfig.nameservers: Required value: must provide at least one DNS nameserver when "
            "`dnsPolicy` is None",
        ]),
        ({"dnsPolicy": "Mine"}, [
            'dnsPolicy: Unsupported value: "Mine": supported values: "ClusterFirstWithHostNet", '
            '"ClusterFirst", "Default", "None"',
        ]),
        ({"dnsConfig": {"nameservers": ["a"] * 4, "options": [{"value": "1"}]}}, [
            'dnsConfig.nameservers: Invalid value: ["a","a","a","a"]: must not have more than 3 '
            "nameservers",
            *(f'dnsConfig.nameservers[{n}]: Invalid value: "a": {NOT_AN_IP}' for n in range(4)),
            "dnsConfig.options[0]: Required value: must not be empty",
        ]),
        ({"dnsConfig": {"searches": [".", "a.b.", "_sip._tcp.c"]}}, []),
        ({"hostAliases": [{"ip": "here", "hostnames": ["a"]}]}, [
            f'hostAliases[0].ip: Invalid value: "here": {NOT_AN_IP}',
        ]),
        ({"hostnameOverride": "a.b", "setHostnameAsFQDN": True}, [
            "hostnameOverride: Forbidden: may not be specified when setHostnameAsFQDN is true",
        ]),
        ({"activeDeadlineSeconds": 0}, [
            "activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, inclusive",
        ]),
        ({"preemptionPolicy": "Sometimes"}, [
            'preemptionPolicy: Unsupported value: "Sometimes": supported values: '
            '"PreemptLowerPriority", "Never"',
        ]),
        ({"overhead": {"cpu": "-1"}}, [
            'overhead.limits[cpu]: Invalid value: "-1": must be greater than or equal to 0',
        ]),
    ],
)  # fmt: skip
def test_pod_spec_fields_are_validated(spec: Json, messages: list[str]) -> None:
    assert errors(**spec) == [f"spec.{each}" for each in messages]


def test_host_network_requires_host_port_to_match_container_port() -> None:
    """hostPort is defaulted on pods, but not on pod templates."""
    ports = [{"containerPort": 80}, {"containerPort": 81, "hostPort": 82}]
    spec = {"hostNetwork": True, "containers": [{**CONTAINER, "ports": ports}]}
    path = "containers[0].ports[1].hostPort: Invalid value: 82"
    assert errors(**spec) == [f"spec.{path}: {SAME_PORT}"]
    assert create_errors("PodTemplate", template=pod_template(**spec)) == [
        f"template.spec.{path}: {SAME_PORT}"
    ]
    spec["containers"][0]["ports"] = ports[:1]
    assert create("Pod", spec=spec)["spec"]["containers"][0]["ports"][0]["hostPort"] == 80


def test_resource_claims_need_unique_names_and_one_source() -> None:
    good = {"name": "gpu", "resourceClaimTemplateName": "gpu"}
    assert errors(resourceClaims=[good]) == []
    both = {**good, "name": "two", "resourceClaimName": "gpu"}
    assert errors(resourceClaims=[good, good, {"name": "a"}, both]) == [
        'spec.resourceClaims[1].name: Duplicate value: "gpu"',
        'spec.resourceClaims[2]: Invalid value: {"Name":"a","ResourceClaimName":null,'
        '"ResourceClaimTemplateName":null}: must specify one of: `resourceClaimName`, '
        "`resourceClaimTemplateName`",
        'spec.resourceClaims[3]: Invalid value: {"Name":"two","ResourceClaimName":"gpu",'
        '"ResourceClaimTemplateName":"gpu"}: at most one of `resourceClaimName` or '
        "`resourceClaimTemplateName` may be specified",
    ]


@pytest.mark.parametrize(
    ("annotations", "messages"),
    [
        ({COST: "-5", SECCOMP: "runtime/default", f"{APP_ARMOR}/c": "localhost/a"}, []),
        ({COST: "+5"}, [f'[{COST}]: Invalid value: "+5": must be a 32bit integer']),
        ({"kubernetes.io/config.mirror": "x"}, [
            '[kubernetes.io/config.mirror]: Invalid value: "x": must set spec.nodeName if mirror '
            "pod annotation is set",
        ]),
        ({SECCOMP: "strict"}, [
            f'.{SECCOMP}: Invalid value: "strict": must be a valid seccomp profile',
        ]),
        ({f"{APP_ARMOR}/d": "strict"}, [
            f'[{APP_ARMOR}/d]: Invalid value: "d": container not found',
            f'[{APP_ARMOR}/d]: Invalid value: "strict": invalid AppArmor profile name: "strict"',
        ]),
    ],
)  # fmt: skip
def test_well_known_pod_annotations_are_validated(
    annotations: dict[str, str], messages: list[str]
) -> None:
    metadata = {"annotations": annotations}
    actual = create_errors("Pod", metadata=metadata, spec=pod_template()["spec"])
    assert actual == [f"metadata.annotations{each}" for each in messages]


@pytest.mark.parametrize(
    ("annotation", "profile"),
    [
        ("unconfined", {"type": "Unconfined"}),
        ("localhost/strict", {"type": "Localhost", "localhostProfile": "strict"}),
        ("runtime/default", None),  # as the pod's
    ],
)
def test_app_armor_annotation_becomes_the_containers_field(
    annotation: str, profile: Json | None
) -> None:
    metadata = {"annotations": {f"{APP_ARMOR}/{CONTAINER['name']}": annotation}}
    spec = pod_template(securityContext={"appArmorProfile": {"type": "RuntimeDefault"}})["spec"]
    (container,) = create("Pod", metadata=metadata, spec=spec)["spec"]["containers"]
    assert container.get("securityContext", {}).get("appArmorProfile") == profile


def test_pod_level_hugepages_default_to_the_containers_total() -> None:
    resources = {"limits": {"cpu": "1", "hugepages-2Mi": "4Mi"}}
    containers = [{**CONTAINER, "name": name, "resources": resources} for name in "ab"]
    spec = {"containers": containers, "resources": {"requests": {"memory": "1Gi"}}}
    assert create("Pod", spec=spec)["spec"]["resources"] == {
        "limits": {"hugepages-2Mi": "8Mi"},
        "requests": {"cpu": "2", "memory": "1Gi", "hugepages-2Mi": "8Mi"},
    }


def test_seccomp_annotation_and_field_must_match() -> None:
    context = {"seccompProfile": {"type": "Unconfined"}}
    metadata = {"annotations": {SECCOMP: "runtime/default"}}
    spec = pod_template(securityContext=context)["spec"]
    assert create_errors("Pod", metadata=metadata, spec=spec) == [
        "spec.securityContext.seccompProfile.type: Forbidden: seccomp type in annotation and field "
        "must match"
    ]


def test_ephemeral_containers_are_forbidden_on_create() -> None:
    debugger = {"name": "debug", "image": "busybox"}
    assert errors(ephemeralContainers=[debugger]) == [
        "spec.ephemeralContainers: Forbidden: cannot be set on create"
    ]
    assert create_errors("PodTemplate", template=pod_template(ephemeralContainers=[debugger])) == [
        "template.spec.ephemeralContainers: Forbidden: ephemeral containers not allowed in pod "
        "template"
    ]
