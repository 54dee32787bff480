"""Validation of pod DNS, host networking, resource claims and annotations."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import CONTAINER, create, pod_template, refused

NOT_AN_IP = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
SAME_PORT = "must match `containerPort` when `hostNetwork` is true"
SECCOMP = "seccomp.security.alpha.kubernetes.io/pod"
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io"
COST = "controller.kubernetes.io/pod-deletion-cost"


def against(**spec: Any) -> list[str]:
    return refused("Pod", spec=pod_template(**spec)["spec"])


@pytest.mark.parametrize(
    ("spec", "said"),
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
def test_a_pod_spec_is_judged(spec: Json, said: list[str]) -> None:
    assert against(**spec) == [f"spec.{each}" for each in said]


def test_on_the_nodes_network_ports_are_the_nodes() -> None:
    """hostPort is defaulted on pods, but not on pod templates."""
    ports = [{"containerPort": 80}, {"containerPort": 81, "hostPort": 82}]
    spec = {"hostNetwork": True, "containers": [{**CONTAINER, "ports": ports}]}
    path = "containers[0].ports[1].hostPort: Invalid value: 82"
    assert against(**spec) == [f"spec.{path}: {SAME_PORT}"]
    assert refused("PodTemplate", template=pod_template(**spec)) == [
        f"template.spec.{path}: {SAME_PORT}"
    ]
    spec["containers"][0]["ports"] = ports[:1]
    assert create("Pod", spec=spec)["spec"]["containers"][0]["ports"][0]["hostPort"] == 80


def test_claims_on_devices_have_names_and_one_source() -> None:
    good = {"name": "gpu", "resourceClaimTemplateName": "gpu"}
    assert against(resourceClaims=[good]) == []
    both = {**good, "name": "two", "resourceClaimName": "gpu"}
    assert against(resourceClaims=[good, good, {"name": "a"}, both]) == [
        'spec.resourceClaims[1].name: Duplicate value: "gpu"',
        'spec.resourceClaims[2]: Invalid value: {"Name":"a","ResourceClaimName":null,'
        '"ResourceClaimTemplateName":null}: must specify one of: `resourceClaimName`, '
        "`resourceClaimTemplateName`",
        'spec.resourceClaims[3]: Invalid value: {"Name":"two","ResourceClaimName":"gpu",'
        '"ResourceClaimTemplateName":"gpu"}: at most one of `resourceClaimName` or '
        "`resourceClaimTemplateName` may be specified",
    ]


@pytest.mark.parametrize(
    ("annotations", "said"),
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
def test_annotations_that_mean_something_are_judged(
    annotations: dict[str, str], said: list[str]
) -> None:
    metadata = {"annotations": annotations}
    found = refused("Pod", metadata=metadata, spec=pod_template()["spec"])
    assert found == [f"metadata.annotations{each}" for each in said]


def test_annotations_and_fields_name_the_same_profiles() -> None:
    context = {"seccompProfile": {"type": "Unconfined"}}
    metadata = {"annotations": {SECCOMP: "runtime/default"}}
    spec = pod_template(securityContext=context)["spec"]
    assert refused("Pod", metadata=metadata, spec=spec) == [
        "spec.securityContext.seccompProfile.type: Forbidden: seccomp type in annotation and field "
        "must match"
    ]


def test_containers_for_debugging_come_later() -> None:
    debugger = {"name": "debug", "image": "busybox"}
    assert against(ephemeralContainers=[debugger]) == [
        "spec.ephemeralContainers: Forbidden: cannot be set on create"
    ]
    assert refused("PodTemplate", template=pod_template(ephemeralContainers=[debugger])) == [
        "template.spec.ephemeralContainers: Forbidden: ephemeral containers not allowed in pod "
        "template"
    ]
