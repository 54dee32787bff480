"""ResourceClaims: generation from templates, reservation, deallocation and deletion."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim, ResourceClaimTemplate
from pybernetes.machinery import well_known
from pybernetes.services.controller.core.actions import Create, Delete, Patch, RecordEvent
from pybernetes.services.controller.core.devices import claims, pod_claims

TERMINATING = {"deletionTimestamp": datetime(2026, 1, 1, tzinfo=UTC)}
WITH_FINALIZER = {"finalizers": ["other", well_known.DRA_FINALIZER]}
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
    name: str, *, reserved: tuple[str, ...] = (), allocated: bool = False, **meta: Any
) -> ResourceClaim:
    consumers = [{"resource": "pods", "name": uid, "uid": uid} for uid in reserved]
    status: dict[str, Any] = {"reservedFor": consumers}
    if allocated:
        status["allocation"] = ALLOCATION
    tree = {"metadata": {"name": name, "namespace": "ns", "uid": name, **meta}, "status": status}
    return msgspec.convert(tree, ResourceClaim)


def template(name: str = "one-gpu", **meta: Any) -> ResourceClaimTemplate:
    tree = {"metadata": {"name": name}, "spec": {"metadata": meta, "spec": DEVICES}}
    return msgspec.convert(tree, ResourceClaimTemplate)


def claim_statuses(**names: str) -> dict[str, Any]:
    return {
        "resourceClaimStatuses": [
            {"name": name, "resourceClaimName": claim} for name, claim in names.items()
        ]
    }


FROM_TEMPLATE = {"name": "gpu", "resourceClaimTemplateName": "one-gpu"}
NAMED = {"name": "shared", "resourceClaimName": "everybodys"}


def reconcile_pod(subject: Pod, *existing: ResourceClaim | ResourceClaimTemplate) -> list[Any]:
    by_name = {each.metadata.name: each for each in existing if isinstance(each, ResourceClaim)}
    templates = {
        each.metadata.name: each for each in existing if isinstance(each, ResourceClaimTemplate)
    }
    return list(pod_claims.reconcile(pod_claims.Observed(subject, by_name, templates)))


def created_tree(action: Any) -> Any:
    assert isinstance(action, Create)
    return action.tree


def test_resource_claim_is_generated_from_its_template() -> None:
    claim_template = template(labels={"team": "ml"}, annotations={"why": "training"})
    (action,) = reconcile_pod(pod(NAMED, FROM_TEMPLATE), claim_template)
    assert created_tree(action) == {
        "metadata": {
            "generateName": "web-gpu-",
            "namespace": "ns",
            "labels": {"team": "ml"},
            "annotations": {"why": "training", "resource.kubernetes.io/pod-claim-name": "gpu"},
            **OWNED,
        },
        "spec": DEVICES,
    }


def test_long_generate_name_is_truncated_proportionally() -> None:
    entry = {**FROM_TEMPLATE, "name": "c" * 20}
    (action,) = reconcile_pod(pod(entry, name="p" * 60), template())
    assert created_tree(action)["metadata"]["generateName"] == "p" * 41 + "-" + "c" * 13


def test_missing_template_records_a_warning() -> None:
    subject = pod(FROM_TEMPLATE)
    assert reconcile_pod(subject) == [
        RecordEvent(
            subject,
            "Warning",
            "FailedResourceClaimCreation",
            'PodResourceClaim gpu: resource claim template "one-gpu": '
            'resourceclaimtemplate.resource.k8s.io "one-gpu" not found',
        )
    ]


GENERATED = {**OWNED, "annotations": {"resource.kubernetes.io/pod-claim-name": "gpu"}}


@pytest.mark.parametrize("status", [{}, claim_statuses(gpu="web-gpu-lost")], ids=["first", "again"])
def test_generated_claim_name_is_written_to_the_pod_status(status: dict[str, Any]) -> None:
    (action,) = reconcile_pod(
        pod(FROM_TEMPLATE, status=status), claim("web-gpu-1", **GENERATED), template()
    )
    assert isinstance(action, Patch)
    assert (action.subresource, action.tree) == (
        "status",
        {"status": claim_statuses(gpu="web-gpu-1")},
    )


@pytest.mark.parametrize(
    ("found", "existing"),
    [
        (pod(FROM_TEMPLATE, status=claim_statuses(gpu="mine")), claim("mine", **OWNED)),
        (pod(FROM_TEMPLATE, status={"resourceClaimStatuses": [{"name": "gpu"}]}), template()),
        (pod(FROM_TEMPLATE, **TERMINATING), template()),
        (pod(FROM_TEMPLATE, status={"phase": "Succeeded"}), template()),
        (pod(NAMED, node="n"), claim("everybodys")),
        (pod(NAMED, node="n"), claim("everybodys", allocated=True, reserved=("web",))),
        (pod(NAMED), claim("everybodys", allocated=True)),
        (pod(NAMED, node="n"), claim("everybodys", allocated=True, **TERMINATING)),
        (pod(FROM_TEMPLATE, status={"phase": "Failed"}, node="n"), claim("gpu", allocated=True)),
    ],
    ids=[
        "existing",
        "not needed",
        "going",
        "ended",
        "not allocated",
        "reserved",
        "the scheduler reserves",
        "claim going",
        "over",
    ],
)
def test_pod_that_needs_no_claim_or_reservation_yields_no_action(
    found: Pod, existing: ResourceClaim | ResourceClaimTemplate
) -> None:
    assert reconcile_pod(found, existing) == []


def test_resource_claim_owned_by_another_pod_is_not_used() -> None:
    subject = pod(FROM_TEMPLATE, status=claim_statuses(gpu="taken"), node="n")
    (action,) = reconcile_pod(subject, claim("taken", allocated=True), template())
    assert created_tree(action)["metadata"]["generateName"] == "web-gpu-"


def test_pod_that_bypassed_the_scheduler_gets_its_reservation() -> None:
    (action,) = reconcile_pod(
        pod(NAMED, node="n"), claim("everybodys", allocated=True, reserved=("other",))
    )
    consumers = [OTHER, {"resource": "pods", "name": "web", "uid": "web"}]
    assert isinstance(action, Patch)
    assert (action.subresource, action.tree) == ("status", {"status": {"reservedFor": consumers}})


def reconcile_claim(
    found: ResourceClaim, *stale: str, is_obsolete: bool = False, was_deallocated: bool = False
) -> list[Any]:
    observed = claims.Observed(found, frozenset(stale), is_obsolete, was_deallocated)
    return [
        "delete" if isinstance(action, Delete) else action.tree
        for action in claims.reconcile(observed)
    ]


DEALLOCATED = {"status": {"reservedFor": None, "allocation": None}}
FINALIZER_REMOVED = {"metadata": {"finalizers": ["other"]}}


@pytest.mark.parametrize(
    ("found", "stale", "expected"),
    [
        (claim("c", allocated=True, reserved=("web",), **WITH_FINALIZER), (), []),
        (
            claim("c", allocated=True, reserved=("web", "other"), **WITH_FINALIZER),
            ("web",),
            [{"status": {"reservedFor": [OTHER]}}],
        ),
        (claim("c", allocated=True, reserved=("web",), **WITH_FINALIZER), ("web",), [DEALLOCATED]),
        (
            claim("c", allocated=True, reserved=("web",)),
            ("web",),
            [{"status": {"reservedFor": None}}],
        ),
        (claim("c", allocated=True, **WITH_FINALIZER), (), []),
        (claim("c", allocated=True, **WITH_FINALIZER, **TERMINATING), (), [DEALLOCATED]),
        (claim("c", allocated=True, reserved=("web",), **WITH_FINALIZER, **TERMINATING), (), []),
        (claim("c", **WITH_FINALIZER), (), []),
        (claim("c", **WITH_FINALIZER, **TERMINATING), (), [FINALIZER_REMOVED]),
    ],
    ids=[
        "used",
        "one user less",
        "last user",
        "last user, devices of a stranger",
        "allocated in advance",
        "deleted",
        "deleted while used",
        "about to be allocated",
        "deleted and free",
    ],
)
def test_resource_claim_is_deallocated_after_its_last_consumer(
    found: ResourceClaim, stale: tuple[str, ...], expected: list[Any]
) -> None:
    assert reconcile_claim(found, *stale) == expected


def test_finalizer_is_removed_after_deallocation() -> None:
    assert reconcile_claim(claim("c", **WITH_FINALIZER), was_deallocated=True) == [
        FINALIZER_REMOVED
    ]


def test_generated_claim_is_deleted_when_its_pod_terminates() -> None:
    allocated_claim = claim("c", allocated=True, reserved=("web",), **WITH_FINALIZER)
    assert reconcile_claim(allocated_claim, "web", is_obsolete=True) == [DEALLOCATED, "delete"]
    shared = claim("c", allocated=True, reserved=("web", "other"), **WITH_FINALIZER)
    assert reconcile_claim(shared, "web", is_obsolete=True) == [
        {"status": {"reservedFor": [OTHER]}}
    ]


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (pod(), True),
        (pod(node="n", **TERMINATING), True),
        (pod(**TERMINATING), False),
        (pod(node="n", status={"phase": "Failed"}), False),
    ],
    ids=["waiting", "ending", "never placed", "ended"],
)
def test_pod_needs_its_resource_claims_while_it_may_run(found: Pod, expected: bool) -> None:
    assert claims.needs_claims(found) is expected
