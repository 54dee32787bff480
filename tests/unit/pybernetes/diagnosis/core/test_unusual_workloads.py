"""Valid but unusual workloads must get no false finding, wrong cause or destructive advice."""

import pytest

from pybernetes.diagnosis.core.services import PODS_SAMPLED
from tests.support.scenes import Scene, ago, brief, crashing, exited, running

PROBE = {"tcpSocket": {"port": 8080}, "periodSeconds": 2, "failureThreshold": 3}
SLOW = PROBE | {"failureThreshold": 600}
DAY_S = 86_400
SIDECAR = {"name": "proxy", "restartPolicy": "Always"}


def ports(number, name=""):
    return {"ports": [{"name": name, "containerPort": number, "protocol": "TCP"}]}


def test_the_readiness_probe_delay_counts_from_the_end_of_a_slow_start():
    scene = Scene()
    container = {"startupProbe": SLOW, "readinessProbe": PROBE | {"initialDelaySeconds": 20}}
    scene.pod("web", {"state": running(900), "started": True}, container=container)
    assert scene.everything() == []
    assert brief(scene.everything(later=600)) == ["error ReadinessProbeFailed Pod/web"]


def test_a_sidecar_may_start_for_as_long_as_its_startup_probe_allows():
    scene = Scene()
    starting = {"name": "proxy", "state": running(900), "started": False}
    status = {"phase": "Pending", "initContainerStatuses": [starting], "containerStatuses": []}
    spec = {"initContainers": [SIDECAR | {"startupProbe": SLOW}]}
    scene.pod("web", {"ready": False}, spec=spec, pod_status=status)
    assert scene.everything() == []


def test_the_sidecar_of_a_failed_pod_is_not_blamed_for_being_stopped():
    scene = Scene()
    status = {"phase": "Failed", "initContainerStatuses": [{"name": "proxy", "state": exited(143)}]}
    scene.pod("web", {"state": exited(4)}, spec={"initContainers": [SIDECAR]}, pod_status=status)
    assert [item.summary for item in scene.everything()] == ['Container "main" exited with code 4.']


def test_a_container_that_never_restarts_is_reported_while_others_run():
    scene = Scene()
    scene.pod("web", {"state": exited(4)}, spec={"restartPolicy": "Never"})
    assert scene.everything() == []
    assert brief(scene.everything(later=5)) == ["error ContainerFailed Pod/web"]


@pytest.mark.parametrize(
    "status",
    [
        {"state": exited(1, lasted=DAY_S), "lastState": exited(1, age=DAY_S)},
        {"state": running(5), "lastState": exited(1, age=5, lasted=DAY_S), "ready": True},
    ],
)
def test_a_crash_after_a_day_of_running_is_not_a_crash_loop(status):
    scene = Scene()
    pod = scene.pod("web", status | {"restartCount": 2}, container={"livenessProbe": PROBE})
    scene.event(pod, "Unhealthy", "Liveness probe failed: 500", first=9000, last=3000)
    scene.event(pod, "BackOff", "long ago", first=DAY_S, last=DAY_S)
    assert scene.everything() == []


@pytest.mark.parametrize(("strategy", "deletes"), [("RollingUpdate", True), ("OnDelete", False)])
def test_only_a_rolling_update_waits_for_an_outdated_pod(strategy, deletes):
    scene = Scene()
    spec = {"updateStrategy": {"type": strategy}}
    owner = scene.workload("StatefulSet", "db", {"replicas": 1, "updateRevision": "2"}, spec)
    scene.pod("db-0", crashing(), owner=owner)
    assert ["delete" in item.next for item in scene.everything()] == [deletes]


def test_sidecar_port_does_not_trigger_a_target_port_finding():
    scene = Scene()
    scene.pod("web", spec={"initContainers": [SIDECAR | ports(15090)]})
    scene.service("web", 8080)
    assert scene.everything() == []


def test_a_port_used_by_another_service_does_not_suggest_a_wrong_target_port():
    scene = Scene()
    scene.pod("web", container=ports(9090))
    scene.service("web", 8080)
    scene.service("metrics", 9090, selector={"app": "web"})
    assert scene.everything() == []


def test_port_name_declared_only_by_new_rollout_pods_is_resolved():
    scene = Scene()
    deployment, old = scene.deployment("web", 1, 1)
    for number in range(2 * PODS_SAMPLED):
        scene.pod(f"web-{number}", owner=old)
    scene.service("web", "http")
    assert brief(scene.everything()) == ["error WrongTargetPort Service/web"]
    new = scene.workload("ReplicaSet", "web-2", {"availableReplicas": 1}, owner=deployment)
    scene.pod("web-new", container=ports(8080, "http"), owner=new)
    assert scene.everything() == []


@pytest.mark.parametrize("unreadable", ["CronJob", "DaemonSet"])
def test_a_service_may_select_a_workload_that_the_user_cannot_list(unreadable):
    scene = Scene(unreadable)
    scene.service("web")
    assert scene.everything() == []


def test_an_ingress_served_by_another_controller_needs_no_ingress_class():
    scene = Scene()
    status = {"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}}
    scene.add("Ingress", "front", spec={"ingressClassName": "other"}, status=status)
    assert scene.everything() == []


def add_deleted_pvc(scene, **pod_meta):
    meta = {"deletionTimestamp": ago(300), "finalizers": ["kubernetes.io/pvc-protection"]}
    scene.add("PersistentVolumeClaim", "data", meta=meta, status={"phase": "Bound"})
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
    scene.pod("db", spec={"volumes": volumes}, meta=pod_meta)


def test_a_deleted_pvc_waits_for_a_pod_with_a_long_grace_period():
    scene = Scene()
    add_deleted_pvc(scene, deletionTimestamp=ago(-3000), deletionGracePeriodSeconds=3300)
    assert scene.everything() == []


def test_no_suggested_command_deletes_data():
    scene = Scene()
    add_deleted_pvc(scene)
    scene.add("PersistentVolumeClaim", "lost", status={"phase": "Lost"})
    scene.pod("web", {"state": exited(137)}, pod_status={"phase": "Failed", "reason": "Evicted"})
    verbs = [each.next.rpartition(": ")[2].split()[3] for each in scene.everything()]
    assert verbs == ["describe"] * 3
