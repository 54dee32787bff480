"""Revisions of StatefulSets and DaemonSets."""

import json
from typing import Any

import msgspec
import pytest

from pybernetes.api.apps_v1 import ControllerRevision, DaemonSet, StatefulSet
from pybernetes.services.controller.core.workloads import history


def owner(kind: Any, image: str = "v1", collisions: int | None = None) -> Any:
    template = {
        "metadata": {"labels": {"app": "db"}},
        "spec": {"containers": [{"name": "c", "image": image}]},
    }
    tree = {
        "metadata": {"name": "db", "namespace": "default", "uid": "u", "annotations": {"a": "b"}},
        "spec": {"template": template},
        "status": {"collisionCount": collisions},
    }
    return msgspec.convert(tree, kind)


def revision(kind: Any, number: int, image: str = "v1") -> ControllerRevision:
    return msgspec.convert(
        history.create_revision(owner(kind, image), number).tree, ControllerRevision
    )


@pytest.mark.parametrize("kind", [StatefulSet, DaemonSet])
def test_revision_stores_its_template_and_is_found_by_it(kind: Any) -> None:
    first = revision(kind, 1)
    second = revision(kind, 2, "v2")
    assert history.template_of(first) == owner(kind).spec.template
    assert history.find([first, second], owner(kind).spec.template) == first
    assert history.find([second], owner(kind).spec.template) is None
    assert history.next_number([second, first]) == 3
    assert history.next_number([]) == 1
    assert first.metadata.name == history.name_of(owner(kind))
    assert first.data["spec"]["template"]["$patch"] == "replace"
    assert first.metadata.annotations == {"a": "b"}


def test_revision_data_has_sorted_keys_for_kubectl() -> None:
    tree = history.create_revision(owner(StatefulSet), 1).tree
    assert json.dumps(tree["data"]) == (
        '{"spec": {"template": {"$patch": "replace", "metadata": {"labels": {"app": "db"}}, '
        '"spec": {"containers": [{"image": "v1", "name": "c"}]}}}}'
    )
    hashed = history.hash_of(owner(StatefulSet))
    assert tree["metadata"]["labels"] == {"app": "db", "controller.kubernetes.io/hash": hashed}
    daemonset_labels = history.create_revision(owner(DaemonSet), 1).tree["metadata"]["labels"]
    hashed = history.hash_of(owner(DaemonSet))
    assert daemonset_labels == {"app": "db", "controller-revision-hash": hashed}


def test_collision_count_changes_the_revision_name() -> None:
    names = {history.name_of(owner(StatefulSet, collisions=count)) for count in (None, 1, 2)}
    assert len(names) == 3


def test_oldest_unused_revisions_are_selected_for_pruning() -> None:
    revisions = [revision(StatefulSet, number, f"v{number}") for number in (3, 1, 2, 4)]
    names = [each.metadata.name for each in history.in_order(revisions)]

    def surplus_names(*in_use: str, limit: int | None) -> list[str]:
        return [each.metadata.name for each in history.surplus(revisions, in_use, limit)]

    assert surplus_names(limit=2) == names[:2]
    assert surplus_names(names[0], limit=2) == [names[1]]
    assert surplus_names(limit=0) == names
    assert surplus_names(limit=4) == []
    assert surplus_names(limit=None) == []
    assert surplus_names(limit=-1) == []


def test_revision_of_a_statefulset_has_the_same_name_after_its_first_status() -> None:
    reported = msgspec.convert({"status": {"collisionCount": 0}}, StatefulSet)
    assert history.name_of(reported) == history.name_of(StatefulSet())
