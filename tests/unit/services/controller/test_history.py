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


def kept(kind: Any, number: int, image: str = "v1") -> ControllerRevision:
    return msgspec.convert(
        history.create_revision(owner(kind, image), number).tree, ControllerRevision
    )


@pytest.mark.parametrize("kind", [StatefulSet, DaemonSet])
def test_a_revision_keeps_its_template_and_is_found_by_it(kind: Any) -> None:
    first, second = kept(kind, 1), kept(kind, 2, "v2")
    assert history.template_of(first) == owner(kind).spec.template
    assert history.find([first, second], owner(kind).spec.template) == first
    assert history.find([second], owner(kind).spec.template) is None
    assert history.next_number([second, first]) == 3
    assert history.next_number([]) == 1
    assert first.metadata.name == history.name_of(owner(kind))
    assert first.data["spec"]["template"]["$patch"] == "replace"
    assert first.metadata.annotations == {"a": "b"}


def test_a_revision_is_written_as_kubectl_compares_it() -> None:
    kept = history.create_revision(owner(StatefulSet), 1).tree
    assert json.dumps(kept["data"]) == (
        '{"spec": {"template": {"$patch": "replace", "metadata": {"labels": {"app": "db"}}, '
        '"spec": {"containers": [{"image": "v1", "name": "c"}]}}}}'
    )
    hashed = history.hash_of(owner(StatefulSet))
    assert kept["metadata"]["labels"] == {"app": "db", "controller.kubernetes.io/hash": hashed}
    of_daemons = history.create_revision(owner(DaemonSet), 1).tree["metadata"]["labels"]
    assert of_daemons == {"app": "db", "controller-revision-hash": hashed}


def test_a_collision_gives_another_name() -> None:
    names = {history.name_of(owner(StatefulSet, collisions=count)) for count in (None, 1, 2)}
    assert len(names) == 3


def test_the_oldest_revisions_go_that_are_not_in_use() -> None:
    revisions = [kept(StatefulSet, number, f"v{number}") for number in (3, 1, 2, 4)]
    names = [found.metadata.name for found in history.in_order(revisions)]

    def gone(*in_use: str, limit: int | None) -> list[str]:
        return [found.metadata.name for found in history.surplus(revisions, in_use, limit)]

    assert gone(limit=2) == names[:2]
    assert gone(names[0], limit=2) == [names[1]]
    assert gone(limit=0) == names
    assert gone(limit=4) == []
    assert gone(limit=None) == []
