"""Validation of pod updates and pod status updates."""

from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import CONTAINER, create, pod_template, update, update_errors

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
IMMUTABLE = "spec: Forbidden: pod updates may not change fields other than"
NEEDS_SSD = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}
NEEDS_GPU = {"matchExpressions": [{"key": "gpu", "operator": "Exists"}]}


def pod(**spec: Any) -> Json:
    return create("Pod", spec=pod_template(**spec)["spec"])


def set_spec(**changes: Any) -> Callable[[Json], None]:
    return lambda new: new["spec"].update(changes)


def node_affinity(*terms: Any) -> Json:
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": list(terms)}}}


def both(*terms: Json) -> Json:
    return {"matchExpressions": [each["matchExpressions"][0] for each in terms]}


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        ({}, {"activeDeadlineSeconds": 5}, ""),
        ({"activeDeadlineSeconds": 5}, {"activeDeadlineSeconds": 4}, ""),
        (
            {"activeDeadlineSeconds": 5},
            {"activeDeadlineSeconds": 6},
            "spec.activeDeadlineSeconds: Invalid value: 6: must be less than or equal to previous "
            "value",
        ),
        (
            {"activeDeadlineSeconds": 5},
            {"activeDeadlineSeconds": None},
            "spec.activeDeadlineSeconds: Invalid value: null: must not update from a positive "
            "integer to nil value",
        ),
        ({}, {"restartPolicy": "Never"}, IMMUTABLE),
        ({}, {"hostNetwork": True}, IMMUTABLE),
        ({}, {"nodeSelector": {"disk": "ssd"}}, IMMUTABLE),
        (
            {},
            {"containers": [CONTAINER, {**CONTAINER, "name": "d"}]},
            "spec.containers: Forbidden: pod updates may not add or remove containers",
        ),
        (
            {},
            {"schedulingGates": [{"name": "late"}]},
            "spec.schedulingGates[0].name: Forbidden: only deletion is allowed, but found new "
            "scheduling gate 'late'",
        ),
    ],
)
def test_pod_spec_is_mostly_immutable(before: Json, after: Json, message: str) -> None:
    actual = update_errors(pod(**before), set_spec(**after))
    assert actual[0].startswith(message) if message else not actual


def test_gated_pod_may_only_tighten_its_node_constraints() -> None:
    gated = {"schedulingGates": [{"name": "wait"}]}
    old = pod(**gated, nodeSelector={"a": "b"}, affinity=node_affinity(NEEDS_SSD))
    assert update_errors(old, set_spec(nodeSelector={"a": "b", "c": "d"})) == []
    assert update_errors(old, set_spec(affinity=node_affinity(both(NEEDS_SSD, NEEDS_GPU)))) == []
    assert update_errors(old, set_spec(nodeSelector={"c": "d"})) == [
        'spec.nodeSelector: Invalid value: {"c":"d"}: only additions to spec.nodeSelector are '
        "allowed (no mutations or deletions)"
    ]
    path = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"
    [more] = update_errors(old, set_spec(affinity=node_affinity(NEEDS_SSD, NEEDS_GPU)))
    assert more.startswith(f"{path}: Invalid value")
    assert more.endswith(": no additions/deletions to non-empty NodeSelectorTerms list are allowed")
    [other] = update_errors(old, set_spec(affinity=node_affinity(NEEDS_GPU)))
    assert other.startswith(f"{path}[0]: Invalid value")
    assert other.endswith(": only additions are allowed (no mutations or deletions)")


@pytest.mark.parametrize(
    ("annotation", "what"),
    [
        ("container.apparmor.security.beta.kubernetes.io/c", "AppArmor annotations"),
        ("kubernetes.io/config.mirror", "mirror pod annotation"),
    ],
)
def test_app_armor_and_mirror_annotations_are_immutable(annotation: str, what: str) -> None:
    old = pod(nodeName="n1")
    value = "runtime/default"

    def annotate(new: Json) -> None:
        new["metadata"]["annotations"] = {annotation: value}

    path = f"metadata.annotations[{annotation}]"
    assert update_errors(old, annotate) == [f"{path}: Forbidden: may not add {what}"]
    old["metadata"]["annotations"] = {annotation: value}
    removed = update_errors(old, lambda new: new["metadata"].update(annotations={}))
    assert removed == [f"{path}: Forbidden: may not remove or update {what}"]


def set_status(**status: Any) -> Callable[[Json], None]:
    return lambda new: new.update(status=status)


RUNNING = {"name": "c", "state": {"running": {}}}


@pytest.mark.parametrize(
    ("policy", "exit_code", "restarts"),
    [("Always", 0, True), ("OnFailure", 0, False), ("OnFailure", 1, True), ("Never", 1, False)],
)
def test_terminated_container_restarts_only_if_its_policy_allows(
    policy: str, exit_code: int, restarts: bool
) -> None:
    terminated = {"name": "c", "state": {"terminated": {"exitCode": exit_code}}}
    old = update(
        pod(restartPolicy=policy), set_status(containerStatuses=[terminated]), subresource="status"
    )
    actual = update_errors(old, set_status(containerStatuses=[RUNNING]), subresource="status")
    path = "status.containerStatuses[0].state"
    text = f"{path}: Forbidden: may not be transitioned to non-terminated state"
    assert actual == ([] if restarts else [text])


def test_restart_all_containers_rule_allows_a_restart() -> None:
    old = pod(restartPolicy="Never")
    codes = {"operator": "In", "values": [42]}
    rule = {"action": "RestartAllContainers", "exitCodes": codes}
    other = {**old["spec"]["containers"][0], "name": "other", "restartPolicy": "Never"}
    old["spec"]["containers"].append({**other, "restartPolicyRules": [rule]})
    terminated = {"name": "c", "state": {"terminated": {"exitCode": 0}}}
    updated = update(old, set_status(containerStatuses=[terminated]), subresource="status")
    assert (
        update_errors(updated, set_status(containerStatuses=[RUNNING]), subresource="status") == []
    )


def test_pod_ips_allow_one_address_per_family() -> None:
    two = [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]
    assert update_errors(pod(), set_status(podIPs=two), subresource="status") == []
    same = [{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}]
    assert update_errors(pod(), set_status(podIPs=same), subresource="status") == [
        'status.podIPs: Invalid value: [{"ip":"10.0.0.1"},{"ip":"10.0.0.2"}]: may specify no more '
        "than one IP for each IP family"
    ]


def test_qos_class_is_immutable() -> None:
    actual = update_errors(pod(), set_status(qosClass="Guaranteed"), subresource="status")
    assert actual == ['status.qosClass: Invalid value: "Guaranteed": field is immutable']


@pytest.mark.parametrize(
    ("status", "messages"),
    [
        ({"hostIP": "10.0.0.1", "hostIPs": [{"ip": "10.0.0.1"}]}, []),
        ({"hostIPs": [{"ip": "10.0.0.1"}]}, [
            'hostIPs[0].ip: Invalid value: "10.0.0.1": must be equal to `hostIP`',
        ]),
        ({"conditions": [{"type": "Ready", "observedGeneration": -1}]}, [
            "conditions[0].observedGeneration: Invalid value: -1: must be a non-negative integer",
        ]),
        ({"resourceClaimStatuses": [{"name": "gpu"}, {"name": "gpu"}, {"name": "disk"}]}, [
            'resourceClaimStatuses[1].name: Duplicate value: "gpu"',
            'resourceClaimStatuses[2].name: Invalid value: "disk": must match the name of an entry '
            "in `spec.resourceClaims`",
        ]),
        ({"containerStatuses": [{"name": "c", "user": {"linux": {"uid": -1, "gid": 2**32 - 2}}}]}, [
            "containerStatuses[0].user.linux.uid: Invalid value: -1: must be between 0 and "
            "2147483647, inclusive",
        ]),
    ],
)  # fmt: skip
def test_status_fields_are_validated(status: Json, messages: list[str]) -> None:
    old = pod(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "a"}])
    actual = update_errors(old, lambda new: new["status"].update(status), subresource="status")
    assert actual == [f"status.{each}" for each in messages]


def test_pod_ip_overrides_pod_ips() -> None:
    status = {"podIP": "10.0.0.2", "podIPs": [{"ip": "10.0.0.1"}]}
    updated = update(pod(), lambda new: new["status"].update(status), subresource="status")
    assert updated["status"]["podIPs"] == [{"ip": "10.0.0.2"}]
