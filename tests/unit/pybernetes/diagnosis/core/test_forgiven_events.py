"""Where `why` shows the events about failures that Kubernetes would expose."""

import pytest

from pybernetes.contracts.forgiven import CONNECTIONS_FAILED, FORGIVEN
from tests.support.scenes import Scene, brief, crashing


def blame(scene, service, pod_name, count=12, reason=FORGIVEN, last=1):
    message = f"{count} connections to Service web failed: pod {pod_name} refuses port 8080."
    scene.event(service, reason, message, last=last, count=1)
    return message


@pytest.fixture
def scene():
    scene = Scene()
    scene.web, replica_set = scene.deployment("web", 2, 2)
    scene.pods = [scene.pod(f"web-1-{suffix}", owner=replica_set) for suffix in "ab"]
    scene.front = scene.service("web")
    return scene


@pytest.mark.parametrize("reason", [FORGIVEN, CONNECTIONS_FAILED])
def test_an_event_is_shown_for_its_service_workload_pod_and_namespace(scene, reason):
    message = blame(scene, scene.front, "web-1-a", reason=reason)
    blamed, innocent = scene.pods
    assert brief(scene.everything("shop")) == [f"warning {reason} Service/web"]
    assert scene.everything("other") == []
    assert [finding.summary for finding in scene.explain(scene.front)] == [message]
    assert brief(scene.explain(scene.web)) == [f"warning {reason} Deployment/web Service/web"]
    assert brief(scene.explain(blamed)) == [f"warning {reason} Pod/web-1-a Service/web"]
    assert scene.explain(innocent) == []


def test_a_pod_that_is_gone_is_blamed_on_its_own_workload(scene):
    canary = scene.workload("Deployment", "web-canary", {}, {"replicas": 0})
    message = blame(scene, scene.front, "web-0-old")
    assert [finding.summary for finding in scene.explain(scene.web)] == [message]
    assert FORGIVEN not in [finding.reason for finding in scene.explain(canary)]


def test_only_the_newest_count_of_each_pod_is_shown(scene):
    blame(scene, scene.front, "web-1-a", count=1, last=30)
    other = blame(scene, scene.front, "web-1-b", last=20)
    newest = blame(scene, scene.front, "web-1-a", count=40, last=10)
    (finding,) = scene.everything()
    assert (finding.summary, finding.evidence[:-1]) == (newest, (other,))


def test_an_event_expires_and_does_not_outlive_its_service(scene):
    blame(scene, scene.front, "web-1-a")
    assert scene.everything(later=700) == []
    scene.add("Service", "web", meta={"uid": "new"})
    assert scene.everything() == []
    scene.snapshot.remove(scene.front)
    assert scene.everything() == []


def test_an_event_about_a_pod_is_shown_for_all_that_depend_on_it(scene):
    scene.event(scene.pods[0], FORGIVEN, "It would not have started.")
    chain = "Deployment/web ReplicaSet/web-1 Pod/web-1-a"
    assert brief(scene.explain(scene.web)) == [f"warning {FORGIVEN} {chain}"]
    assert brief(scene.everything()) == [f"warning {FORGIVEN} Service/web {chain}"]


def test_an_event_hides_no_other_problem():
    scene = Scene()
    pod = scene.pod("web")
    scene.event(pod, FORGIVEN, "It would not have started.")
    scene.event(pod, "FailedAttachVolume", "busy")
    scene.event(scene.pod("db", crashing()), FORGIVEN, "It would not have started.")
    assert sorted(brief(scene.everything())) == [
        "error CrashLoopBackOff Pod/db",
        "warning FailedAttachVolume Pod/web",
        f"warning {FORGIVEN} Pod/db",
        f"warning {FORGIVEN} Pod/web",
    ]
