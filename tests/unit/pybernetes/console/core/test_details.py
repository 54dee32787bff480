"""What the console shows of one object, and the actions that it offers."""

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Node, Pod, Secret
from pybernetes.console.core import (
    details,
    evictions,
    kinds,
    log_lines,
    pod_states,
    revisions,
    usage,
)
from pybernetes.console.core.kinds import Kind
from pybernetes.console.core.params import Ref
from pybernetes.machinery import errors, well_known
from tests.support.console_objects import node, pod, replica_set, workload
from tests.support.scenes import CREATED, crashing, exited, tree, typed

REF = Ref(resource="any", namespace="default", name="web")
PODS = Kind(Pod.resource, ("delete",), (), ())
NODES = Kind(Node.resource, (), (), ())
DEPLOYMENTS = Kind(Deployment.resource, ("patch",), (), ("scale",))
WEB = workload("Deployment", "web")


@pytest.mark.parametrize(
    ("kind", "actions"),
    [
        (PODS, "delete"),
        (NODES, "cordon uncordon drain"),
        (DEPLOYMENTS, "scale restart rollback edit"),
    ],
)
def test_a_kind_has_the_actions_of_its_verbs_and_subresources(kind, actions):
    assert [*details.required_permissions(kind, REF)] == actions.split()


def test_a_pod_is_shown_with_its_facts_conditions_and_containers():
    obj = pod("web", serviceAccountName="robot", initContainers=[{"name": "setup"}])
    obj["metadata"] |= {"deletionTimestamp": CREATED, "finalizers": ["a", "b"]}
    obj["status"]["conditions"].append("malformed")
    obj["status"]["containerStatuses"][0]["lastState"] = exited(1)
    shown = details.describe(PODS, REF, obj, [])
    assert [value for _, value in shown["facts"]] == ["robot", CREATED, "a, b"]
    assert [each["type"] for each in shown["conditions"]] == ["Ready"]
    states = [(each["state"], each["lastState"]) for each in shown["containers"]]
    assert states == [("Running", "Error (exit code 1)"), ("Waiting", "")]


@pytest.mark.parametrize("annotations", [{}, {"copy": "it is correct horse"}])
def test_no_value_of_a_secret_is_shown(annotations):
    data = {"password": "Y29ycmVjdCBob3JzZQ=="}
    obj = tree("Secret", "web", metadata={"annotations": annotations}, data=data)
    shown = str(details.describe(Kind(Secret.resource, (), (), ()), REF, obj, []))
    assert [text for text in ("password", "horse", data["password"]) if text in shown] == [
        "password"
    ]


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (None, "The pod does not exist."),
        ({}, "The container has not started (Pending)."),
        (crashing(2), "The container exited with code 2 (CrashLoopBackOff)."),
        ({"state": {"running": {}}}, ""),
    ],
)
def test_a_log_says_why_it_does_not_continue(status, message):
    obj = pod("web") | {"status": {"containerStatuses": [{"name": "main", **(status or {})}]}}
    assert log_lines.latest_run(None if status is None else obj, "main").message == message


def test_a_rollback_restores_the_template_of_the_previous_revision():
    old = replica_set(WEB, 1)
    stranger = replica_set(workload("Deployment", "other"), 3)
    template = {"metadata": {"labels": {"v": "1"}}, "spec": {}}
    old["spec"]["template"] = template | {
        "metadata": {"labels": {"v": "1", "pod-template-hash": "h"}}
    }
    history = revisions.history_of(WEB, [old, stranger, replica_set(WEB, 2)])
    assert revisions.rollback(WEB, history, 0)[1][0]["value"] == template
    stored = {"data": {"spec": {"template": template}}}
    assert revisions.rollback(WEB, {1: stored}, 1) == (revisions.STRATEGIC_PATCH, stored["data"])
    for number, text in ((0, "no earlier revision"), (3, "revision 3 is not")):
        with pytest.raises(errors.NotFound, match=text):
            revisions.rollback(WEB, {1: old}, number)


def test_a_restart_that_would_change_no_pod_is_refused():
    with pytest.raises(errors.Conflict, match="already restarted"):
        revisions.restart(revisions.restart(WEB, CREATED), CREATED)
    with pytest.raises(errors.BadRequest, match="paused"):
        revisions.restart({"spec": {"paused": True}}, CREATED)


def test_a_drain_needs_force_for_what_would_be_lost():
    done = pod("done") | {"status": {"phase": "Succeeded"}}
    mirror = pod("mirror")
    mirror["metadata"]["annotations"] = {well_known.MIRROR_POD: "x"}
    safe = [done, mirror, pod("agent", workload("DaemonSet", "agent")), pod("web", WEB)]
    chosen = evictions.choose(safe, force=False)
    assert [*map(evictions.name_of, chosen)] == ["default/done", "default/web"]
    with pytest.raises(errors.Conflict, match=r"default/bare \(no controller, emptyDir\)$"):
        evictions.choose([*safe, pod("bare", volumes=[{"emptyDir": {}}])], force=False)


def test_usage_is_found_by_name_or_selector_and_added_up():
    assert usage.source(DEPLOYMENTS, WEB).selector == "app=web"
    parts = [{"usage": {"cpu": "250m", "memory": "1Mi"}}] * 2
    metrics = {"metadata": {"name": "web", "namespace": "shop"}, "containers": parts}
    assert usage.cells([metrics]) == {("shop", "web"): ("500m", "2Mi")}
    assert [usage.limits(NODES, node("a"), 9), usage.limits(DEPLOYMENTS, WEB, 9)] == [
        (4, 8 << 30),
        (0, 0),
    ]


def test_a_kind_is_discovered_in_its_preferred_version():
    resource = {"resource": "widgets", "subresources": [{"subresource": "scale"}]}
    versions = [{"version": each, "resources": [resource]} for each in ("v2", "v1")]
    found = kinds.parse([{"items": [{"metadata": {"name": "example.com"}, "versions": versions}]}])
    assert {name: (x.resource.version, x.subresources) for name, x in found.items()} == {
        "widgets.example.com": ("v2", ("scale",))
    }


@pytest.mark.parametrize(
    ("status", "shown"), [({"reason": "NodeLost"}, "Unknown"), ({"phase": "Failed"}, "Failed")]
)
def test_a_deleted_pod_is_not_terminating_if_it_is_lost_or_done(status, shown):
    obj = tree("Pod", "web", metadata={"deletionTimestamp": CREATED}, status=status)
    assert pod_states.status(typed(obj)) == shown
