from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.machinery.errors import Conflict, Invalid
from pybernetes.machinery.resource import Resource
from pybernetes.services.apiserver.core import strategies
from pybernetes.services.apiserver.core.writing import deletion
from pybernetes.services.apiserver.core.writing.deletion import Keep, Mark, Remove

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
PODS = Resource("", "v1", "Pod", "pods", True)
NAMESPACES = Resource("", "v1", "Namespace", "namespaces", False)
POD_RULES = strategies.for_resource("", "pods")
PLAIN_RULES = strategies.for_resource("", "configmaps")


def pod(*, node: str = "n1", phase: str = "Running", **metadata: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": "web", "namespace": "default", "uid": "u1", **metadata},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 30},
        "status": {"phase": phase},
    }


def decide(obj: dict[str, Any], **options: Any) -> deletion.Outcome:
    return deletion.decide(obj, options, POD_RULES, PODS, NOW)


def test_running_pod_is_marked_for_deletion_with_its_grace_period() -> None:
    outcome = decide(pod())
    assert isinstance(outcome, Mark)
    assert outcome.obj["metadata"]["deletionTimestamp"] == "2026-01-02T03:04:35Z"
    assert outcome.obj["metadata"]["deletionGracePeriodSeconds"] == 30


def is_marked_then_removed(outcome) -> bool:
    return outcome.obj["metadata"]["deletionGracePeriodSeconds"] == 0 and decide(
        outcome.obj
    ) == Remove(outcome.obj)


def test_unscheduled_terminal_or_force_deleted_pod_has_no_grace_period() -> None:
    assert is_marked_then_removed(decide(pod(node="")))
    assert is_marked_then_removed(decide(pod(phase="Succeeded")))
    assert is_marked_then_removed(decide(pod(), gracePeriodSeconds=0))


def test_second_delete_can_only_shorten_the_grace_period() -> None:
    first = decide(pod())
    assert isinstance(first, Mark)
    assert decide(first.obj) == Keep()
    assert decide(first.obj, gracePeriodSeconds=60) == Keep()
    shortened = decide(first.obj, gracePeriodSeconds=5)
    assert isinstance(shortened, Mark)
    assert shortened.obj["metadata"]["deletionTimestamp"] == "2026-01-02T03:04:10Z"
    assert is_marked_then_removed(decide(first.obj, gracePeriodSeconds=0))


@pytest.mark.parametrize(("requested_s", "grace_s"), [(5, 1), (0, 0)])
def test_shorter_grace_period_never_ends_in_the_past(requested_s: int, grace_s: int) -> None:
    terminating = pod(
        finalizers=["a.io/x"],
        deletionTimestamp="2026-01-02T03:04:15Z",
        deletionGracePeriodSeconds=30,
    )
    outcome = decide(terminating, gracePeriodSeconds=requested_s)
    assert isinstance(outcome, Mark)
    assert outcome.obj["metadata"]["deletionTimestamp"] == "2026-01-02T03:04:05Z"
    assert outcome.obj["metadata"]["deletionGracePeriodSeconds"] == grace_s


def test_endless_grace_period_has_a_deadline_and_can_be_shortened() -> None:
    endless = decide(pod(), gracePeriodSeconds=(1 << 63) - 1)
    assert isinstance(endless, Mark)
    assert endless.obj["metadata"]["deletionTimestamp"].startswith("2298-")
    assert decide(endless.obj, gracePeriodSeconds=30) == decide(pod())


def test_deletion_is_blocked_until_the_last_finalizer_is_removed() -> None:
    outcome = decide(pod(finalizers=["a.io/x"]), gracePeriodSeconds=0)
    assert isinstance(outcome, Mark)
    assert not deletion.is_removable(outcome.obj, POD_RULES)
    outcome.obj["metadata"]["finalizers"] = []
    assert deletion.is_removable(outcome.obj, POD_RULES)


def test_object_is_removed_at_once_unless_foreground_or_orphan() -> None:
    obj = {"metadata": {"name": "a", "uid": "u1"}}
    resource = Resource("", "v1", "ConfigMap", "configmaps", True)
    assert deletion.decide(obj, {}, PLAIN_RULES, resource, NOW) == Remove(obj)
    for policy, finalizer in (("Foreground", "foregroundDeletion"), ("Orphan", "orphan")):
        outcome = deletion.decide(obj, {"propagationPolicy": policy}, PLAIN_RULES, resource, NOW)
        assert isinstance(outcome, Mark)
        assert outcome.obj["metadata"]["finalizers"] == [finalizer]
    background = {"propagationPolicy": "Background"}
    assert deletion.decide(obj, background, PLAIN_RULES, resource, NOW) == Remove(obj)
    assert obj == {"metadata": {"name": "a", "uid": "u1"}}


def test_namespace_stays_terminating_until_its_contents_are_deleted() -> None:
    rules = strategies.for_resource("", "namespaces")
    namespace = {
        "metadata": {"name": "a", "uid": "u1"},
        "spec": {"finalizers": ["kubernetes"]},
        "status": {"phase": "Active"},
    }
    outcome = deletion.decide(namespace, {}, rules, NAMESPACES, NOW)
    assert isinstance(outcome, Mark)
    assert outcome.obj["status"] == {"phase": "Terminating"}
    assert namespace["status"] == {"phase": "Active"}
    assert deletion.decide(outcome.obj, {}, rules, NAMESPACES, NOW) == Keep()
    outcome.obj["spec"] = {}
    assert deletion.is_removable(outcome.obj, rules)


def test_uid_precondition_protects_a_recreated_object() -> None:
    with pytest.raises(Conflict, match=r"UID in the precondition \(u0\)"):
        decide(pod(), preconditions={"uid": "u0"})


def test_conflicting_delete_options_are_invalid() -> None:
    with pytest.raises(Invalid, match="cannot be both set"):
        decide(pod(), propagationPolicy="Orphan", orphanDependents=True)
    with pytest.raises(Invalid, match="Unsupported value"):
        decide(pod(), propagationPolicy="Sideways")


def test_terminating_namespace_has_no_grace_period() -> None:
    rules = strategies.for_resource("", "namespaces")
    active = {"metadata": {"name": "a"}, "spec": {"finalizers": ["kubernetes"]}}
    outcome = deletion.decide(active, {}, rules, NAMESPACES, NOW)
    assert isinstance(outcome, Mark)
    assert outcome.obj["metadata"] == {"name": "a", "deletionTimestamp": "2026-01-02T03:04:05Z"}
    assert deletion.decide(outcome.obj, {}, rules, NAMESPACES, NOW) == Keep()


@pytest.mark.parametrize(("orphans", "finalizers"), [(True, ["orphan"]), (False, None)])
def test_orphan_dependents_sets_the_policy(orphans, finalizers) -> None:
    assert decide(pod(), orphanDependents=orphans).obj["metadata"].get("finalizers") == finalizers


def test_deleting_a_job_without_a_policy_warns() -> None:
    jobs = Resource("batch", "v1", "Job", "jobs", True)
    assert deletion.warnings({"propagationPolicy": "Orphan"}, jobs) == []
    assert deletion.warnings({}, jobs)[0].startswith("child pods are preserved by default")


def test_unsafe_deletion_excludes_other_options() -> None:
    unsafe = {deletion.UNSAFE_DELETE_OPTION: True}
    assert deletion.is_unsafe(unsafe)
    with pytest.raises(Invalid, match=r"cannot be set together with \.dryRun"):
        deletion.is_unsafe(unsafe, refuse_dry_run=True)
    with pytest.raises(Invalid, match="is not allowed with DELETECOLLECTION"):
        deletion.is_unsafe(unsafe, is_collection=True)


def test_the_first_deletion_of_a_namespace_only_marks_it() -> None:
    rules = strategies.for_resource("", "namespaces")
    bare = {"metadata": {"name": "a"}}
    assert isinstance(deletion.decide(bare, {}, rules, NAMESPACES, NOW), Mark)
    outcome = deletion.decide(bare, {"orphanDependents": False}, rules, NAMESPACES, NOW)
    assert outcome.obj["metadata"]["finalizers"] == ["foregroundDeletion"]
