"""Deployment: revisions, strategies, pausing, history. See also tests/property."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.apps_v1 import Deployment, DeploymentStatus, ReplicaSet, ReplicaSetStatus
from pybernetes.services.controller.core.actions import Create, Delete, Patch
from pybernetes.services.controller.core.workloads import rollback_kinds, rollout
from pybernetes.services.controller.core.workloads.deployment import (
    Observed,
    new_name,
    reconcile,
    split_sets,
)
from pybernetes.services.controller.core.workloads.templates import safe_encode

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
REVISION = "deployment.kubernetes.io/revision"


def deployment(replicas: int = 3, image: str = "v1", **spec: Any) -> Deployment:
    status = spec.pop("status", {})
    meta = {"name": "web", "namespace": "ns", "uid": "d", "generation": 1}
    tree = {
        "metadata": meta | spec.pop("metadata", {}),
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "progressDeadlineSeconds": 600,
            "template": template(image),
            "strategy": {"type": "RollingUpdate"},
            **spec,
        },
        "status": status,
    }
    return msgspec.convert(tree, Deployment)


def template(image: str, **labels: str) -> dict[str, Any]:
    return {
        "metadata": {"labels": {"app": "web", **labels}},
        "spec": {"containers": [{"name": "c", "image": image}]},
    }


def owned(owner: Deployment, image: str, replicas: int, revision: int, **more: Any) -> ReplicaSet:
    """A ReplicaSet of that image, with `available` available pods."""
    available = more.pop("available", replicas)
    sizes = more.pop("sizes", rollout.size_annotations(owner))
    name = f"web-{image}"
    ref = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "d"}
    tree = {
        "metadata": {
            "name": name,
            "namespace": "ns",
            "uid": name,
            "creationTimestamp": (NOW + timedelta(seconds=revision)).isoformat(),
            "labels": {"app": "web", "pod-template-hash": image},
            "annotations": {REVISION: str(revision), **sizes},
            "ownerReferences": [{**ref, "controller": True}],
        },
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "template": template(image, **{"pod-template-hash": image}),
        },
        "status": {
            "replicas": replicas,
            "readyReplicas": available,
            "availableReplicas": available,
        },
    }
    return msgspec.convert(tree, ReplicaSet)


def actions(
    owner: Deployment, *sets: ReplicaSet, colliding_set: ReplicaSet | None = None
) -> list[Any]:
    return list(reconcile(Observed(owner, sets, colliding_set, (), NOW)))


def sizes(result: list[Any]) -> dict[str, int]:
    return {
        act.obj.metadata.name: act.tree["spec"]["replicas"]
        for act in result
        if isinstance(act, Patch) and "spec" in act.tree
    }


def conditions(result: list[Any]) -> dict[str, str]:
    (patch,) = [act for act in result if isinstance(act, Patch) and "status" in act.tree]
    return {each["type"]: each["reason"] for each in patch.tree["status"]["conditions"]}


def test_new_deployment_creates_a_replicaset_with_all_replicas() -> None:
    owner = deployment()
    result = actions(owner)
    create = result[0]
    assert isinstance(create, Create)
    assert create.tree["metadata"]["name"] == new_name(owner)
    assert create.tree["spec"]["replicas"] == 3
    assert create.tree["metadata"]["annotations"] == {
        REVISION: "1",
        "deployment.kubernetes.io/desired-replicas": "3",
        "deployment.kubernetes.io/max-replicas": "4",
    }
    hashed = create.tree["metadata"]["labels"]["pod-template-hash"]
    assert create.tree["spec"]["selector"]["matchLabels"] == {
        "app": "web",
        "pod-template-hash": hashed,
    }
    assert create.events is not None
    assert create.events.message == "Scaled up replica set {name} from 0 to 3"
    assert conditions(result) == {
        "Available": "MinimumReplicasUnavailable",
        "Progressing": "NewReplicaSetCreated",
    }


def test_replica_failure_condition_is_copied_until_it_clears() -> None:
    failure = {
        "type": "ReplicaFailure",
        "status": "True",
        "reason": "FailedCreate",
        "message": "no",
    }
    failing_status = msgspec.convert({"conditions": [failure]}, ReplicaSetStatus)
    owner = deployment()
    failing = msgspec.structs.replace(owned(owner, "v1", 3, 1, available=0), status=failing_status)
    assert conditions(actions(owner, failing))["ReplicaFailure"] == "FailedCreate"
    with_failure = deployment(status={"conditions": [failure]})
    assert "ReplicaFailure" not in conditions(
        actions(with_failure, owned(with_failure, "v1", 3, 1))
    )


def test_revision_annotation_is_written_through_the_status_subresource() -> None:
    owner = deployment()
    result = actions(owner, owned(owner, "v1", 3, 1))
    (patch,) = [act for act in result if isinstance(act, Patch) and "metadata" in act.tree]
    assert patch.tree == {"metadata": {"annotations": {REVISION: "1"}}}
    assert patch.subresource == "status"


def test_new_replicaset_starts_within_max_surge() -> None:
    owner = deployment(image="v2")
    create = actions(owner, owned(owner, "v1", 3, 1))[0]
    assert create.tree["spec"]["replicas"] == 1
    assert create.tree["metadata"]["annotations"][REVISION] == "2"


def test_replicaset_name_collision_changes_the_hash() -> None:
    owner = deployment()
    (patch,) = actions(owner, colliding_set=owned(owner, "foreign", 1, 1))
    assert patch.tree == {"status": {"collisionCount": 1}}
    later = deployment(status={"collisionCount": 1})
    assert new_name(later) != new_name(owner)


def test_unhealthy_old_replicas_are_scaled_down_first() -> None:
    owner = deployment(4, "v2", strategy=rolling(0, 1))
    old = owned(owner, "v1", 4, 1, available=3)
    new = owned(owner, "v2", 0, 2)
    assert sizes(actions(owner, old, new)) == {"web-v1": 3}


def test_rollback_gives_the_old_replicaset_the_next_revision() -> None:
    owner = deployment(3, "v1")
    rolled_back = owned(owner, "v1", 0, 1)
    (patch,) = actions(owner, rolled_back, owned(owner, "v2", 3, 2))
    assert patch.obj.metadata.name == "web-v1"
    assert patch.tree["metadata"]["annotations"] == {
        REVISION: "3",
        "deployment.kubernetes.io/revision-history": "1",
    }


def test_rollback_keeps_the_progressing_condition_until_a_pod_changes() -> None:
    done = {"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"}
    status = {"replicas": 3, "updatedReplicas": 3, "readyReplicas": 3, "availableReplicas": 3}
    status = msgspec.convert(status | {"conditions": [done]}, DeploymentStatus)
    owner = msgspec.structs.replace(deployment(3, "v1"), status=status)
    result = actions(owner, owned(owner, "v1", 0, 3), owned(owner, "v2", 3, 2))
    assert conditions(result)["Progressing"] == "NewReplicaSetAvailable"


@pytest.mark.parametrize(
    ("paused", "deleted", "deadline_s", "expected"),
    [
        (False, None, 2**31 - 1, None),
        (True, None, 2**31 - 1, "ReplicaSetUpdated"),
        (False, NOW, 2**31 - 1, "ReplicaSetUpdated"),
        (True, NOW, 60, "ReplicaSetUpdated"),
    ],
)
def test_progressing_condition_is_left_alone_while_nothing_rolls_out(
    paused, deleted, deadline_s, expected
) -> None:
    owner = deployment(paused=paused, progressDeadlineSeconds=deadline_s)
    old = {"type": "Progressing", "status": "True", "reason": "ReplicaSetUpdated"}
    owner = msgspec.structs.replace(
        owner,
        metadata=msgspec.structs.replace(owner.metadata, deletion_timestamp=deleted),
        status=msgspec.convert({"conditions": [old]}, DeploymentStatus),
    )
    assert conditions(actions(owner, owned(owner, "v1", 3, 1))).get("Progressing") == expected


def test_a_paused_deployment_still_scales_in_proportion() -> None:
    before = deployment(10, "v2")
    owner = deployment(20, "v2", paused=True)
    old = owned(owner, "v1", 8, 1, sizes=rollout.size_annotations(before))
    new = owned(owner, "v2", 5, 2, sizes=rollout.size_annotations(before))
    assert sizes(actions(owner, old, new)) == {"web-v1": 15, "web-v2": 10}


@pytest.mark.parametrize(("image", "scaled"), [("v1", "web-v1"), ("v3", "web-v2")])
def test_a_paused_deployment_scales_up_from_zero_with_its_template_or_else_the_newest(
    image: str, scaled: str
) -> None:
    owner = deployment(3, image, paused=True)
    first = owned(owner, "v1", 0, 1)
    first.metadata.annotations[REVISION] = "3"  # a rollback has made it current again
    second = owned(owner, "v2", 0, 2)
    assert sizes(actions(owner, first, second)) == {scaled: 3}


def test_paused_deployment_creates_no_replicaset() -> None:
    result = actions(deployment(image="v2", paused=True))
    assert not [act for act in result if isinstance(act, Create)]
    assert conditions(result)["Progressing"] == "DeploymentPaused"


def test_recreate_waits_for_the_last_old_pod() -> None:
    owner = deployment(image="v2", strategy={"type": "Recreate"})
    assert sizes(actions(owner, owned(owner, "v1", 3, 1))) == {"web-v1": 0}
    draining = msgspec.structs.replace(
        owned(owner, "v1", 0, 1), status=owned(owner, "v1", 1, 1).status
    )
    assert not [act for act in actions(owner, draining) if isinstance(act, Create)]
    scaled_down = owned(owner, "v1", 0, 1)
    assert isinstance(actions(owner, scaled_down)[0], Create)


def test_replicasets_beyond_the_history_limit_are_deleted() -> None:
    done = {
        "observedGeneration": 1,
        "replicas": 1,
        "updatedReplicas": 1,
        "readyReplicas": 1,
        "availableReplicas": 1,
    }
    owner = deployment(1, "v4", revisionHistoryLimit=1, status=done)
    old = [owned(owner, f"v{i}", 0, i) for i in (1, 2, 3)]
    result = actions(owner, *old, owned(owner, "v4", 1, 4))
    assert [act.obj.metadata.name for act in result if isinstance(act, Delete)] == [
        "web-v1",
        "web-v2",
    ]


def test_stalled_rollout_exceeds_its_progress_deadline() -> None:
    stuck = {
        "type": "Progressing",
        "status": "True",
        "reason": "ReplicaSetUpdated",
        "lastUpdateTime": (NOW - timedelta(seconds=601)).isoformat(),
    }
    counts = {"replicas": 4, "updatedReplicas": 1, "readyReplicas": 3, "availableReplicas": 3}
    owner = deployment(
        image="v2",
        metadata={"annotations": {REVISION: "2"}},
        status={"conditions": [stuck], "observedGeneration": 1, "unavailableReplicas": 1, **counts},
    )
    result = actions(owner, owned(owner, "v1", 3, 1), owned(owner, "v2", 1, 2, available=0))
    assert conditions(result)["Progressing"] == "ProgressDeadlineExceeded"


@pytest.mark.parametrize(
    ("replicas", "surge", "unavailable", "expected"),
    [
        (10, "25%", "25%", (3, 2)),
        (1, "25%", "25%", (1, 0)),
        (5, 0, 0, (0, 1)),
        (3, 2, "50%", (2, 1)),
    ],
)
def test_percentages_round_as_in_kubernetes(
    replicas: int, surge: Any, unavailable: Any, expected: tuple[int, int]
) -> None:
    owner = deployment(replicas, strategy=rolling(surge, unavailable))
    assert rollout.fenceposts(owner) == expected


def test_safe_encode_produces_no_vowels() -> None:
    assert safe_encode("0123456789") == "456789bcdf"


def rolling(surge: Any, unavailable: Any) -> dict[str, Any]:
    bounds = {"maxSurge": surge, "maxUnavailable": unavailable}
    return {"type": "RollingUpdate", "rollingUpdate": bounds}


def test_long_name_is_cut_to_make_room_for_the_hash() -> None:
    create = actions(deployment(metadata={"name": "w" * 253}))[0]
    meta = create.tree["metadata"]
    assert len(meta["name"]) == 253
    assert meta["name"].endswith(f"w-{meta['labels']['pod-template-hash']}")


def test_refused_replicaset_is_reported_before_the_next_attempt() -> None:
    owner = deployment()
    patch, create, *_ = reconcile(Observed(owner, (), None, (), NOW, "exceeded quota"))
    [failure] = patch.tree["status"]["conditions"]
    assert (failure["status"], failure["reason"]) == ("False", "ReplicaSetCreateError")
    assert failure["message"].endswith(f'"{new_name(owner)}": exceeded quota')
    assert create.events.reason_failed == "ReplicaSetCreateError"
    reported = deployment(status={"conditions": [failure]})
    assert (
        next(reconcile(Observed(reported, (), None, (), NOW, "exceeded quota"))).tree == create.tree
    )


def sized(obj: Any, size: str, place: str = "limit") -> Any:
    """A Deployment or ReplicaSet with `size` in one place of its pod template."""
    tree = msgspec.json.decode(msgspec.json.encode(obj))
    spec = tree["spec"]["template"]["spec"]
    source = {"resourceFieldRef": {"resource": "limits.memory", "divisor": size}}
    claim = {"spec": {"resources": {"requests": {"storage": size}}}}
    spec["containers"][0] |= {
        "limit": {"resources": {"limits": {"memory": size}}},
        "divisor": {"env": [{"name": "A", "valueFrom": source}]},
        "variable": {"env": [{"name": "A", "value": size}]},
    }.get(place, {})
    spec |= {
        "overhead": {"overhead": {"memory": size}},
        "emptyDir": {"volumes": [{"name": "v", "emptyDir": {"sizeLimit": size}}]},
        "ephemeral": {"volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": claim}}]},
        "selector": {"nodeSelector": {"limits": size}},
    }.get(place, {})
    return msgspec.convert(tree, type(obj))


@pytest.mark.parametrize(
    "place", ["limit", "divisor", "overhead", "emptyDir", "ephemeral", "variable", "selector"]
)
@pytest.mark.parametrize("size", ["2048", "2k"])
def test_only_another_notation_of_a_quantity_starts_no_rollout(place: str, size: str) -> None:
    existing = sized(owned(deployment(), "v1", 3, 1), "2Ki", place)
    result = actions(sized(deployment(), size, place), existing)
    is_changed = size == "2k" or place in ("variable", "selector")
    assert any(isinstance(each, Create) for each in result) == is_changed


def test_an_earlier_rollout_to_another_notation_is_not_undone() -> None:
    owner = sized(deployment(), "2048")
    old = sized(owned(owner, "v1", 0, 1), "2Ki")
    new = sized(owned(owner, "v1", 3, 2), "2048")
    assert split_sets(owner, [old, new]).new is new


def test_automatic_rollback_knows_the_current_revision_in_another_notation() -> None:
    existing = sized(owned(deployment(), "v1", 3, 1), "2Ki")
    observed = Observed(sized(deployment(), "2048"), (existing,), None, (), NOW)
    assert rollback_kinds.translate(observed, {}, {}, is_refused=False).current == "web-v1"
