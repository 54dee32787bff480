"""Validation of pod updates and pod status updates."""

from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import CONTAINER, create, pod_template, refused_update, update

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
OTHER = "spec: Forbidden: pod updates may not change fields other than"
NEEDS_SSD = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}
NEEDS_GPU = {"matchExpressions": [{"key": "gpu", "operator": "Exists"}]}


def pod(**spec: Any) -> Json:
    return create("Pod", spec=pod_template(**spec)["spec"])


def spec_of(**changes: Any) -> Callable[[Json], None]:
    return lambda new: new["spec"].update(changes)


def on_nodes(*terms: Any) -> Json:
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": list(terms)}}}


def both(*terms: Json) -> Json:
    return {"matchExpressions": [each["matchExpressions"][0] for each in terms]}


@pytest.mark.parametrize(
    ("before", "after", "said"),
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
        ({}, {"restartPolicy": "Never"}, OTHER),
        ({}, {"hostNetwork": True}, OTHER),
        ({}, {"nodeSelector": {"disk": "ssd"}}, OTHER),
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
def test_little_of_a_pod_changes(before: Json, after: Json, said: str) -> None:
    found = refused_update(pod(**before), spec_of(**after))
    assert found[0].startswith(said) if said else not found


def test_a_gated_pod_may_become_choosier_about_nodes() -> None:
    gated = {"schedulingGates": [{"name": "wait"}]}
    old = pod(**gated, nodeSelector={"a": "b"}, affinity=on_nodes(NEEDS_SSD))
    assert refused_update(old, spec_of(nodeSelector={"a": "b", "c": "d"})) == []
    assert refused_update(old, spec_of(affinity=on_nodes(both(NEEDS_SSD, NEEDS_GPU)))) == []
    assert refused_update(old, spec_of(nodeSelector={"c": "d"})) == [
        'spec.nodeSelector: Invalid value: {"c":"d"}: only additions to spec.nodeSelector are '
        "allowed (no mutations or deletions)"
    ]
    path = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"
    [more] = refused_update(old, spec_of(affinity=on_nodes(NEEDS_SSD, NEEDS_GPU)))
    assert more.startswith(f"{path}: Invalid value")
    assert more.endswith(": no additions/deletions to non-empty NodeSelectorTerms list are allowed")
    [other] = refused_update(old, spec_of(affinity=on_nodes(NEEDS_GPU)))
    assert other.startswith(f"{path}[0]: Invalid value")
    assert other.endswith(": only additions are allowed (no mutations or deletions)")


@pytest.mark.parametrize(
    ("annotation", "what"),
    [
        ("container.apparmor.security.beta.kubernetes.io/c", "AppArmor annotations"),
        ("kubernetes.io/config.mirror", "mirror pod annotation"),
    ],
)
def test_annotations_that_a_pod_was_made_with_stay(annotation: str, what: str) -> None:
    old = pod(nodeName="n1")
    value = "runtime/default"

    def annotate(new: Json) -> None:
        new["metadata"]["annotations"] = {annotation: value}

    path = f"metadata.annotations[{annotation}]"
    assert refused_update(old, annotate) == [f"{path}: Forbidden: may not add {what}"]
    old["metadata"]["annotations"] = {annotation: value}
    removed = refused_update(old, lambda new: new["metadata"].update(annotations={}))
    assert removed == [f"{path}: Forbidden: may not remove or update {what}"]


def reported(**status: Any) -> Callable[[Json], None]:
    return lambda new: new.update(status=status)


RUNS = {"name": "c", "state": {"running": {}}}


@pytest.mark.parametrize(
    ("policy", "exit_code", "revives"),
    [("Always", 0, True), ("OnFailure", 0, False), ("OnFailure", 1, True), ("Never", 1, False)],
)
def test_a_container_that_ended_for_good_stays_ended(
    policy: str, exit_code: int, revives: bool
) -> None:
    ended = {"name": "c", "state": {"terminated": {"exitCode": exit_code}}}
    old = update(
        pod(restartPolicy=policy), reported(containerStatuses=[ended]), subresource="status"
    )
    found = refused_update(old, reported(containerStatuses=[RUNS]), subresource="status")
    path = "status.containerStatuses[0].state"
    text = f"{path}: Forbidden: may not be transitioned to non-terminated state"
    assert found == ([] if revives else [text])


def test_a_container_may_run_again_if_the_end_of_another_restarts_all() -> None:
    old = pod(restartPolicy="Never")
    codes = {"operator": "In", "values": [42]}
    rule = {"action": "RestartAllContainers", "exitCodes": codes}
    other = {**old["spec"]["containers"][0], "name": "other", "restartPolicy": "Never"}
    old["spec"]["containers"].append({**other, "restartPolicyRules": [rule]})
    ended = {"name": "c", "state": {"terminated": {"exitCode": 0}}}
    told = update(old, reported(containerStatuses=[ended]), subresource="status")
    assert refused_update(told, reported(containerStatuses=[RUNS]), subresource="status") == []


def test_a_report_tells_addresses_of_each_family_once() -> None:
    two = [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]
    assert refused_update(pod(), reported(podIPs=two), subresource="status") == []
    same = [{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}]
    assert refused_update(pod(), reported(podIPs=same), subresource="status") == [
        'status.podIPs: Invalid value: [{"ip":"10.0.0.1"},{"ip":"10.0.0.2"}]: may specify no more '
        "than one IP for each IP family"
    ]


def test_the_class_of_a_pod_stays() -> None:
    found = refused_update(pod(), reported(qosClass="Guaranteed"), subresource="status")
    assert found == ['status.qosClass: Invalid value: "Guaranteed": field is immutable']
