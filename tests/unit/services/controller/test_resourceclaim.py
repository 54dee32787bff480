"""ResourceClaims: generation from templates, reservation, deallocation and deletion."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim, ResourceClaimTemplate
from pybernetes.services.controller.core.actions import Create, Delete, Patch, RecordEvent
from pybernetes.services.controller.core.devices import claims, pod_claims

GOING = {"deletionTimestamp": datetime(2026, 1, 1, tzinfo=UTC)}
HELD = {"finalizers": ["other", claims.FINALIZER]}
OWNED = {
    "ownerReferences": [
        {"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": "web", "controller": True}
    ]
}
DEVICES = {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]}}
ALLOCATION: dict[str, Any] = {"devices": {"results": [{"device": "gpu-0"}]}}
OTHER = {"resource": "pods", "name": "other", "uid": "other"}


def pod(
    *entries: dict[str, str], status: dict[str, Any] | None = None, node: str = "", **meta: Any
) -> Pod:
    tree = {
        "metadata": {"name": "web", "namespace": "ns", "uid": "web", **meta},
        "spec": {"nodeName": node, "resourceClaims": entries},
        "status": status or {},
    }
    return msgspec.convert(tree, Pod)


def claim(
    name: str, *, reserved: tuple[str, ...] = (), given: bool = False, **meta: Any
) -> ResourceClaim:
    consumers = [{"resource": "pods", "name": uid, "uid": uid} for uid in reserved]
    status: dict[str, Any] = {"reservedFor": consumers}
    if given:
        status["allocation"] = ALLOCATION
    tree = {"metadata": {"name": name, "namespace": "ns", "uid": name, **meta}, "status": status}
    return msgspec.convert(tree, ResourceClaim)


def template(name: str = "one-gpu", **meta: Any) -> ResourceClaimTemplate:
    tree = {"metadata": {"name": name}, "spec": {"metadata": meta, "spec": DEVICES}}
    return msgspec.convert(tree, ResourceClaimTemplate)


def told(**names: str) -> dict[str, Any]:
    return {
        "resourceClaimStatuses": [
            {"name": name, "resourceClaimName": claim} for name, claim in names.items()
        ]
    }


FROM_TEMPLATE = {"name": "gpu", "resourceClaimTemplateName": "one-gpu"}
NAMED = {"name": "shared", "resourceClaimName": "everybodys"}


def of_pod(found: Pod, *known: ResourceClaim | ResourceClaimTemplate) -> list[Any]:
    by_name = {each.metadata.name: each for each in known if isinstance(each, ResourceClaim)}
    templates = {
        each.metadata.name: each for each in known if isinstance(each, ResourceClaimTemplate)
    }
    return list(pod_claims.reconcile(pod_claims.Observed(found, by_name, templates)))


def made(action: Any) -> Any:
    assert isinstance(action, Create)
    return action.tree


def test_a_claim_is_made_from_its_template_for_the_pod() -> None:
    described = template(labels={"team": "ml"}, annotations={"why": "training"})
    (action,) = of_pod(pod(NAMED, FROM_TEMPLATE), described)
    assert made(action) == {
        "metadata": {
            "generateName": "web-gpu-",
            "namespace": "ns",
            "labels": {"team": "ml"},
            "annotations": {"why": "training", "resource.kubernetes.io/pod-claim-name": "gpu"},
            **OWNED,
        },
        "spec": DEVICES,
    }


def test_long_names_are_cut_in_proportion() -> None:
    entry = {**FROM_TEMPLATE, "name": "c" * 20}
    (action,) = of_pod(pod(entry, name="p" * 60), template())
    assert made(action)["metadata"]["generateName"] == "p" * 41 + "-" + "c" * 13


def test_a_missing_template_is_said() -> None:
    found = pod(FROM_TEMPLATE)
    assert of_pod(found) == [
        RecordEvent(
            found,
            "Warning",
            "FailedResourceClaimCreation",
            'PodResourceClaim gpu: resource claim template "one-gpu": '
            'resourceclaimtemplate.resource.k8s.io "one-gpu" not found',
        )
    ]


MADE = {**OWNED, "annotations": {"resource.kubernetes.io/pod-claim-name": "gpu"}}


@pytest.mark.parametrize("status", [{}, told(gpu="web-gpu-lost")], ids=["first", "again"])
def test_the_pod_is_told_of_the_claim_that_was_made(status: dict[str, Any]) -> None:
    (action,) = of_pod(pod(FROM_TEMPLATE, status=status), claim("web-gpu-1", **MADE), template())
    assert isinstance(action, Patch)
    assert (action.subresource, action.tree) == ("status", {"status": told(gpu="web-gpu-1")})


@pytest.mark.parametrize(
    ("found", "known"),
    [
        (pod(FROM_TEMPLATE, status=told(gpu="mine")), claim("mine", **OWNED)),
        (pod(FROM_TEMPLATE, status={"resourceClaimStatuses": [{"name": "gpu"}]}), template()),
        (pod(FROM_TEMPLATE, **GOING), template()),
        (pod(FROM_TEMPLATE, status={"phase": "Succeeded"}), template()),
        (pod(NAMED, node="n"), claim("everybodys")),
        (pod(NAMED, node="n"), claim("everybodys", given=True, reserved=("web",))),
        (pod(NAMED), claim("everybodys", given=True)),
        (pod(NAMED, node="n"), claim("everybodys", given=True, **GOING)),
        (pod(FROM_TEMPLATE, status={"phase": "Failed"}, node="n"), claim("gpu", given=True)),
    ],
    ids=[
        *("known", "not needed", "going", "ended"),
        *("not allocated", "reserved", "the scheduler reserves", "claim going", "over"),
    ],
)
def test_nothing_is_left_to_do(found: Pod, known: ResourceClaim | ResourceClaimTemplate) -> None:
    assert of_pod(found, known) == []


def test_a_claim_of_another_pod_is_not_taken_for_ours() -> None:
    found = pod(FROM_TEMPLATE, status=told(gpu="taken"), node="n")
    (action,) = of_pod(found, claim("taken", given=True), template())
    assert made(action)["metadata"]["generateName"] == "web-gpu-"


def test_a_pod_that_somebody_placed_gets_its_reservation() -> None:
    (action,) = of_pod(pod(NAMED, node="n"), claim("everybodys", given=True, reserved=("other",)))
    consumers = [OTHER, {"resource": "pods", "name": "web", "uid": "web"}]
    assert isinstance(action, Patch)
    assert (action.subresource, action.tree) == ("status", {"status": {"reservedFor": consumers}})


def of_claim(
    found: ResourceClaim, *gone: str, is_obsolete: bool = False, is_freed: bool = False
) -> list[Any]:
    seen = claims.Observed(found, frozenset(gone), is_obsolete, is_freed)
    return [
        "delete" if isinstance(action, Delete) else action.tree for action in claims.reconcile(seen)
    ]


UNUSED = {"status": {"reservedFor": None, "allocation": None}}
LET_GO = {"metadata": {"finalizers": ["other"]}}


@pytest.mark.parametrize(
    ("found", "gone", "expected"),
    [
        (claim("c", given=True, reserved=("web",), **HELD), (), []),
        (
            claim("c", given=True, reserved=("web", "other"), **HELD),
            ("web",),
            [{"status": {"reservedFor": [OTHER]}}],
        ),
        (claim("c", given=True, reserved=("web",), **HELD), ("web",), [UNUSED]),
        (claim("c", given=True, reserved=("web",)), ("web",), [{"status": {"reservedFor": None}}]),
        (claim("c", given=True, **HELD), (), []),
        (claim("c", given=True, **HELD, **GOING), (), [UNUSED]),
        (claim("c", given=True, reserved=("web",), **HELD, **GOING), (), []),
        (claim("c", **HELD), (), []),
        (claim("c", **HELD, **GOING), (), [LET_GO]),
    ],
    ids=[
        *("used", "one user less", "last user", "last user, devices of a stranger"),
        *("allocated in advance", "deleted", "deleted while used", "about to be allocated"),
        "deleted and free",
    ],
)
def test_devices_go_back_with_their_last_user(
    found: ResourceClaim, gone: tuple[str, ...], expected: list[Any]
) -> None:
    assert of_claim(found, *gone) == expected


def test_the_finalizer_goes_with_the_devices() -> None:
    assert of_claim(claim("c", **HELD), is_freed=True) == [LET_GO]


def test_a_claim_made_for_a_pod_goes_when_the_pod_has_ended() -> None:
    held = claim("c", given=True, reserved=("web",), **HELD)
    assert of_claim(held, "web", is_obsolete=True) == [UNUSED, "delete"]
    shared = claim("c", given=True, reserved=("web", "other"), **HELD)
    assert of_claim(shared, "web", is_obsolete=True) == [{"status": {"reservedFor": [OTHER]}}]


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (pod(), True),
        (pod(node="n", **GOING), True),
        (pod(**GOING), False),
        (pod(node="n", status={"phase": "Failed"}), False),
    ],
    ids=["waiting", "ending", "never placed", "ended"],
)
def test_a_pod_needs_its_claims_while_it_may_run(found: Pod, expected: bool) -> None:
    assert claims.needs_claims(found) is expected
