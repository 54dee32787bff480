"""The HPA and VPA controllers."""

import pytest

from pybernetes.api.apps_v1 import DaemonSet, Deployment
from pybernetes.api.autoscaling_k8s_io_v1 import VerticalPodAutoscaler as Vpa
from pybernetes.api.autoscaling_k8s_io_v1 import VerticalPodAutoscalerCheckpoint as Checkpoint
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler as Hpa
from pybernetes.api.batch_v1 import CronJob
from pybernetes.api.core_v1 import Pod
from pybernetes.api.metrics_v1beta1 import PodMetrics
from pybernetes.machinery import errors, timestamps
from tests.support.simulated_cluster.manifests import TEMPLATE, WEB, pod, workload

PERIOD_S = 15


def target(kind=Deployment, name="web"):
    return {"apiVersion": kind.resource.api_version, "kind": kind.resource.kind, "name": name}


def use(cluster, cpu, name="web"):
    usage = [{"name": "main", "usage": {"cpu": cpu, "memory": "1Mi"}}]
    now = timestamps.format(cluster.clock.now())
    cluster.put(PodMetrics, name, labels=WEB, timestamp=now, window="15s", containers=usage)


def reasons(cluster, kind=Hpa):
    return [each.reason or each.type for each in cluster.get(kind, "web").status.conditions]


def replicas(cluster):
    return cluster.get(Deployment, "web").spec.replicas


@pytest.fixture
def cluster(start):
    cluster = start("horizontal-pod-autoscaler", "vertical-pod-autoscaler")
    cluster.serve(Deployment, DaemonSet, CronJob)
    cluster.put(Pod, "web", owner=cluster.put(Deployment, "web", **workload()), **pod())
    return cluster


def test_an_hpa_scales_with_the_load_once_there_are_metrics(cluster):
    cluster.put(Hpa, "web", spec={"scaleTargetRef": target(), "maxReplicas": 3})
    cluster.wait(PERIOD_S + 1)
    assert "no metrics returned" in cluster.events("FailedGetResourceMetric")[0]
    cluster.api.objects.fail("List", errors.Forbidden("not for you"))
    cluster.wait(PERIOD_S)
    assert "not for you" in cluster.events("FailedGetResourceMetric")[1]
    use(cluster, "1")
    cluster.wait(PERIOD_S)
    assert replicas(cluster) == 3
    cluster.delete(Hpa, "web")


def test_a_target_that_is_new_or_out_of_bounds_is_scaled_before_the_next_sync(cluster):
    cluster.delete(Deployment, "web")
    cluster.put(Hpa, "web", spec={"scaleTargetRef": target(), "minReplicas": 2, "maxReplicas": 3})
    assert reasons(cluster) == ["FailedGetScale"]
    for written, expected in ((1, 2), (3, 3), (9, 3), (0, 0)):
        cluster.put(Deployment, "web", **workload(replicas=written))
        assert replicas(cluster) == expected
    cluster.delete(Hpa, "web")


def test_two_hpas_do_not_scale_the_same_pods(cluster):
    for name in ("web", "twin"):
        cluster.put(Hpa, name, spec={"scaleTargetRef": target(), "maxReplicas": 3})
    cluster.wait()
    use(cluster, "1")
    cluster.wait(PERIOD_S)
    assert ("AmbiguousSelector" in reasons(cluster), replicas(cluster)) == (True, 1)
    cluster.delete(Hpa, "twin")
    cluster.wait(PERIOD_S)
    assert replicas(cluster) == 3
    cluster.delete(Hpa, "web")


@pytest.mark.core
@pytest.mark.parametrize(
    ("method", "error", "event", "expected"),
    [
        ("Patch", errors.Forbidden("no"), "FailedRescale", 1),
        ("Patch", errors.Timeout("slow"), "SuccessfulRescale", 2),
        ("Get", errors.Timeout("slow"), "SuccessfulRescale", 2),
    ],
)
def test_an_hpa_reports_a_refusal_but_retries_an_outage(cluster, method, error, event, expected):
    cluster.api.objects.fail(method, error)
    cluster.put(Hpa, "web", spec={"scaleTargetRef": target(), "minReplicas": 2, "maxReplicas": 3})
    assert (len(cluster.events(event)), replicas(cluster)) == (1, expected)
    cluster.delete(Hpa, "web")


@pytest.mark.core
@pytest.mark.parametrize(
    ("kind", "members"),
    [
        (Deployment, workload(replicas=2)),
        (DaemonSet, workload()),
        (CronJob, {"spec": {"jobTemplate": {"spec": {"template": TEMPLATE}}}}),
    ],
)
def test_a_vpa_evicts_one_of_two_pods_that_request_too_little(cluster, kind, members):
    owner = cluster.put(kind, "web", **members)
    for name in ("web", "twin"):
        cluster.put(Pod, name, owner=owner, **pod())
        use(cluster, "1", name)
    cluster.put(Vpa, "web", spec={"targetRef": target(kind)})
    assert reasons(cluster, Vpa) == ["RecommendationProvided"]
    assert sum(each.metadata.deletion_timestamp is not None for each in cluster.all(Pod)) == 1
    assert cluster.names(Checkpoint) == ["web-main"]
    cluster.delete(Vpa, "web")


@pytest.mark.core
def test_a_vpa_reports_a_target_of_an_unknown_kind(cluster):
    cluster.put(Vpa, "web", spec={"targetRef": target(Pod)})
    assert 'no matches for kind "Pod"' in cluster.get(Vpa, "web").status.conditions[0].message


QUEUE = {"metric": {"name": "queue"}}
TOTAL = {"type": "Value", "value": "1"}
AVERAGE = {"type": "AverageValue", "averageValue": "1"}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("kind", "source", "text"),
    [
        ("external", {"target": TOTAL}, "failed to get external metric queue"),
        ("external", {"target": AVERAGE}, "failed to get queue external metric"),
        ("object", {"target": AVERAGE, "describedObject": target()}, "get queue object metric"),
    ],
)
def test_an_hpa_names_the_metric_whose_api_is_missing(cluster, kind, source, text):
    metrics = [{"type": kind.title(), kind: QUEUE | source}]
    spec = {"scaleTargetRef": target(), "maxReplicas": 3, "metrics": metrics, "behavior": {}}
    cluster.put(Hpa, "web", spec=spec)
    cluster.wait(PERIOD_S + 1)
    assert text in cluster.events("FailedComputeMetricsReplicas")[0]


@pytest.mark.core
@pytest.mark.parametrize(("is_refused", "evicted"), [(False, ["pending", "web"]), (True, [])])
def test_a_vpa_evicts_pending_and_oom_killed_pods_unless_that_is_refused(
    cluster, is_refused, evicted
):
    start = timestamps.format(cluster.clock.now())
    killed = {"terminated": {"reason": "OOMKilled", "startedAt": start, "finishedAt": start}}
    statuses = [{"name": "side"}, {"name": "main", "lastState": killed}]
    cluster.edit(Pod, "web", status={"containerStatuses": statuses})
    owner = cluster.get(Deployment, "web")
    cluster.put(Pod, "pending", owner=owner, **pod() | {"status": {"phase": "Pending"}})
    for name in ("web", "gone"):
        use(cluster, "1", name)
    cluster.api.refused.update(("web", "pending") if is_refused else ())
    cluster.put(Vpa, "web", spec={"targetRef": target()})
    assert [x.metadata.name for x in cluster.all(Pod) if x.metadata.deletion_timestamp] == evicted
    cluster.delete(Vpa, "web")


@pytest.fixture
def idle(start):
    """A Deployment that its HPA has scaled to zero."""
    cluster = start("horizontal-pod-autoscaler", emulated_version="1.37")
    cluster.serve(Deployment)
    cluster.put(Deployment, "web", **workload(replicas=2))
    queue(cluster, 0)
    metric = {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "10"}}
    spec = {"scaleTargetRef": target(), "minReplicas": 0, "maxReplicas": 9}
    cluster.put(Hpa, "web", spec=spec | {"metrics": [{"type": "External", "external": metric}]})
    cluster.wait(300 + PERIOD_S)
    assert (replicas(cluster), reasons(cluster)[-1]) == (0, "ScaledToZero")
    yield cluster
    cluster.delete(Hpa, "web")


def queue(cluster, length):
    path = "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/queue"
    cluster.api.objects.answers[path] = {"items": [{"value": str(length)}]}


@pytest.mark.core
def test_an_hpa_scales_up_from_zero_also_after_a_restart(idle):
    idle.restart()
    queue(idle, 25)
    idle.wait(PERIOD_S + 1)
    assert (replicas(idle), reasons(idle)[-1]) == (3, "NotScaledToZero")


def test_a_higher_min_replicas_ends_zero_and_is_observed(idle):
    idle.edit(Hpa, "web", spec={"minReplicas": 6})
    hpa = idle.get(Hpa, "web")
    assert replicas(idle) == 6
    generations = {each.observed_generation for each in (hpa.status, *hpa.status.conditions)}
    assert generations == {hpa.metadata.generation}
    reason = "New size: 6; reason: Current number of replicas below Spec.MinReplicas"
    assert idle.events("SuccessfulRescale")[-1] == reason


def test_a_target_that_the_user_scaled_to_zero_stays_there(idle):
    queue(idle, 10)
    for written in (1, 0):
        idle.edit(Deployment, "web", spec={"replicas": written})
        idle.wait(2 * PERIOD_S)
    assert (replicas(idle), reasons(idle)[1]) == (0, "ScalingDisabled")
