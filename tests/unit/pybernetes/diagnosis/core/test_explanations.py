"""What `why` says about an object that waits, or whose release has failed."""

import json

import pytest

from pybernetes.contracts import auto_rollback
from pybernetes.contracts.node_autoscaling import SCALE_DOWN_STATUS
from pybernetes.diagnosis.core.start_errors import missing_configuration
from tests.support.scenes import Scene, condition, exited, running

FAILURE = {"reason": "CrashLoopBackOff", "message": "it exits", "pod": "web-1", "container": "main"}
LAST = {
    "revision": "2",
    "failure": FAILURE,
    "generation": 2,
    "log": "boom",
    "changed": ["Secret s"],
}
NOTICE = {"revision": "2", "reason": "RollbackBlocked", "message": "its Secret is gone"}
ROLLED_BACK = condition("RolledBack", "True", "CrashLoopBackOff", "Rolled back")


def said(scene, obj):
    return " ".join(" ".join((x.summary, *x.evidence, *x.steps)) for x in scene.explain(obj))


@pytest.mark.parametrize(
    ("probe", "text"),
    [
        ({"tcpSocket": {"port": 80}}, "TCP port 80"),
        ({"grpc": {"port": 90}}, "gRPC on port 90"),
        ({"exec": {"command": ["cat", "a b"]}}, "exec cat 'a b'"),
    ],
)
def test_a_pod_waits_for_the_initial_delay_of_its_probe(probe, text):
    scene = Scene()
    container = {"readinessProbe": probe | {"initialDelaySeconds": 60}}
    pod = scene.pod("web", {"state": running(1)}, container=container, age=2)
    assert f"has not passed its readiness probe yet. Probe: {text}" in said(scene, pod)


@pytest.mark.parametrize(
    ("status", "text"),
    [
        ({"phase": "Pending", "containerStatuses": []}, "has not been started by its node yet"),
        ({"phase": "Failed"}, "has failed (PodFailed)"),
    ],
)
def test_a_pod_without_a_failed_container_is_explained_by_its_phase(status, text):
    scene = Scene()
    assert text in said(scene, scene.pod("web", {"state": exited(0)}, pod_status=status, age=2))


@pytest.mark.parametrize(
    ("state", "conditions", "text"),
    [
        ({"notice": NOTICE}, [], "but the previous one cannot run. its Secret is gone"),
        ({"last": LAST}, [ROLLED_BACK], "new pods start with the changed Secret s."),
        ({}, [ROLLED_BACK, condition("Stalled", "True", "TemplateRejected")], "rollout restart"),
    ],
)
def test_a_failed_release_is_explained_with_what_the_rollback_did(state, conditions, text):
    scene = Scene()
    meta = {"annotations": {auto_rollback.STATE: json.dumps(state)}}
    owner = scene.workload("Deployment", "web", {"conditions": conditions}, meta=meta)
    assert text in said(scene, owner)


def test_a_node_is_explained_by_its_evictions_and_by_the_autoscaler():
    scene = Scene()
    meta = {"annotations": {SCALE_DOWN_STATUS: "a PDB blocks it"}}
    assert 'node "idle": a PDB blocks it.' in said(scene, scene.node("idle", meta=meta))
    node = scene.node("node-1", condition("Ready", "True"), condition("DiskPressure", "True"))
    scene.pod("web", pod_status={"phase": "Failed", "reason": "Evicted"})
    assert "It has evicted 1 pod." in said(scene, node)


def test_a_load_balancer_without_an_address_is_a_finding_only_when_asked():
    scene = Scene()
    scene.pod("web")
    service = scene.service("web", type="LoadBalancer")
    assert scene.everything() == []
    assert "has no external IP" in said(scene, service)


@pytest.mark.parametrize(
    ("kind", "volume"),
    [("configmap", {"configMap": {"name": "app"}}), ("secret", {"secret": {"secretName": "app"}})],
)
def test_a_missing_key_is_traced_to_the_source_of_its_volume(kind, volume):
    word = "config" if kind == "configmap" else kind
    text = f'MountVolume.SetUp failed for volume "v" : {kind} references non-existent {word} key: k'
    scene = Scene()
    spec = {"volumes": [{"name": "v", **volume}]}
    cause = missing_configuration(scene.pod("web", spec=spec), text)
    assert cause.summary.endswith('"app" has no key "k".')


@pytest.mark.parametrize("volumes", [[], [{"name": "v", "projected": {}}]])
def test_no_source_is_blamed_for_a_key_that_no_volume_names(volumes):
    text = 'MountVolume.SetUp failed for volume "v" : references non-existent config key: k'
    assert missing_configuration(Scene().pod("web", spec={"volumes": volumes}), text) is None


def test_a_missing_config_map_is_to_be_created_with_the_keys_that_the_pod_needs():
    volumes = [{"configMap": {"name": x, "items": [{"key": f"of-{x}"}]}} for x in ("app", "other")]
    pod = Scene().pod("web", spec={"volumes": volumes})
    cause = missing_configuration(pod, 'configmap "app" not found')
    assert str(*cause.next_steps).endswith("create configmap app --from-literal=of-app=VALUE")


def test_a_service_that_shares_only_one_label_does_not_select_a_pod():
    scene = Scene()
    scene.service("web", selector={"app": "web", "track": "canary"})
    assert [*scene.snapshot.services_selecting("shop", {"app": "web"})] == []
