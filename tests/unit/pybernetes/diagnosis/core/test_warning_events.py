"""Which Warning events are current."""

import pytest

from tests.support.scenes import Scene, brief, crashing


@pytest.mark.parametrize(
    ("times", "is_current"),
    [
        ({"first": 300, "last": 60, "count": 5}, True),
        ({"first": 3000, "last": 290, "count": 30}, True),
        ({"first": 3000, "last": 400, "count": 30}, False),
        ({"first": 300, "last": 200, "count": 5}, False),
        ({"first": 20, "last": 1, "count": 9}, False),
        ({"first": 60, "last": 60, "count": 1}, False),
    ],
)
def test_a_warning_is_current_while_it_recurs(times, is_current):
    scene = Scene()
    pod = scene.pod("web")
    scene.event(pod, "FailedToRetrieveImagePullSecret", "no such Secret", **times)
    expected = ["warning FailedToRetrieveImagePullSecret Pod/web"] * is_current
    assert brief(scene.everything()) == brief(scene.explain(pod)) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"age": 1}, []),
        ({"meta": {"uid": "new"}}, []),
        ({"status": crashing()}, ["error CrashLoopBackOff Pod/web"]),
    ],
    ids=["became ready since", "replaced", "has a known cause"],
)
def test_a_recurring_warning_is_superseded(changes, expected):
    scene = Scene()
    scene.event(scene.pod("web"), "FailedAttachVolume", "busy", last=2)
    scene.pod("web", **changes)
    assert brief(scene.everything()) == expected


def test_a_warning_that_is_recorded_once_is_current_until_the_object_changes():
    scene = Scene()
    service = scene.add("Service", "web", meta={"resourceVersion": "7"})
    scene.event(service, "InconsistentService", "bad", first=3000, last=3000, count=1)
    assert brief(scene.everything()) == ["warning InconsistentService Service/web"]
    scene.add("Service", "web", meta={"resourceVersion": "8"})
    assert scene.everything() == []


def test_a_load_balancer_failure_is_current_until_the_service_has_an_address():
    scene = Scene()
    spec = {"type": "LoadBalancer"}
    scene.event(scene.add("Service", "web", spec=spec), "SyncLoadBalancerFailed", "none is free")
    assert brief(scene.everything()) == ["error SyncLoadBalancerFailed Service/web"]
    scene.add(
        "Service", "web", spec=spec, status={"loadBalancer": {"ingress": [{"ip": "1.2.3.4"}]}}
    )
    assert scene.everything() == []
