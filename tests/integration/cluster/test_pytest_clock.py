"""`pyb.clock` moves the time of one dedicated cluster.

Every delay here is far longer than a test can take, so only a jump ends it.
"""

import asyncio
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import ConfigMap, Node, Pod
from pybernetes.client import connect
from pybernetes.component.clock import SystemClock
from pybernetes.pytest import Cluster, Clusters, Pyb

HOUR = timedelta(hours=1)
HOUR_S = 3600


@pytest.fixture(scope="module")
def dedicated(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(images="never") as cluster:
        yield cluster


@pytest.fixture
def pyb(dedicated: Cluster) -> Iterator[Pyb]:
    with dedicated.namespace() as namespace:
        yield namespace


def manifest(version: str, kind: str, name: str = "a", **spec: Any) -> dict[str, Any]:
    body = {"spec": spec} if spec else {}
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **body}


def template(*command: str, **spec: Any) -> dict[str, Any]:
    container = {"name": "main", "image": "busybox", "command": list(command)}
    return {
        "metadata": {"labels": {"app": "a"}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container], **spec},
    }


def deployment(pods: dict[str, Any], **spec: Any) -> dict[str, Any]:
    selector = {"matchLabels": {"app": "a"}}
    return manifest("apps/v1", "Deployment", selector=selector, template=pods, **spec)


def test_a_cronjob_starts_one_job_for_the_last_schedule_of_a_jump(pyb: Pyb) -> None:
    start = (pyb.clock.now() + 12 * HOUR).replace(minute=0, second=0, microsecond=0)
    job = {"spec": {"suspend": True, "template": template("true", restartPolicy="Never")}}
    daily = {"schedule": f"0 {start.hour} * * *", "timeZone": "UTC"}
    pyb.apply(manifest("batch/v1", "CronJob", **daily, jobTemplate=job))
    for hours, jobs, last in ((1, 0, None), (23, 1, start), (72, 2, start + 72 * HOUR)):
        pyb.clock.advance(hours * HOUR)
        assert len(pyb.list(Job)) == jobs
        assert pyb.get(CronJob, "a").status.last_schedule_time == last


def test_a_job_fails_at_its_deadline_and_is_deleted_after_its_ttl(pyb: Pyb) -> None:
    pods = template("sleep", "900", restartPolicy="Never")
    limits = {"activeDeadlineSeconds": 2 * HOUR_S, "ttlSecondsAfterFinished": 2 * HOUR_S}
    pyb.apply(manifest("batch/v1", "Job", template=pods, **limits))
    pyb.clock.advance("1h")
    assert pyb.get(Job, "a").status.active == 1
    pyb.clock.advance("1h")
    conditions = pyb.get(Job, "a").status.conditions
    assert ("Failed", "DeadlineExceeded") in [(each.type, each.reason) for each in conditions]
    pyb.clock.advance("2h")
    assert pyb.list(Job) == []


def test_a_jump_ends_the_back_off_of_a_container(pyb: Pyb) -> None:
    pyb.clock.advance("24h")
    before = pyb.clock.now().replace(microsecond=0)
    pyb.apply(manifest("v1", "Pod", **template("false")["spec"]))
    for _ in range(6):  # without jumps, 10 minutes
        pod = pyb.wait(
            Pod,
            "a",
            lambda pod: pod.status.container_statuses[0].state.waiting.reason == "CrashLoopBackOff",
        )
        pyb.clock.advance("5m")
        (status,) = pyb.get(Pod, "a").status.container_statuses
        assert status.restart_count > pod.status.container_statuses[0].restart_count
    ended = status.state.terminated or status.last_state.terminated
    assert before < ended.finished_at <= pyb.clock.now()


def test_a_rollout_whose_pods_are_rejected_exceeds_its_progress_deadline(pyb: Pyb) -> None:
    pods = template("true", serviceAccountName="missing")
    pyb.apply(deployment(pods, progressDeadlineSeconds=HOUR_S))
    pyb.clock.advance("61m")
    conditions = pyb.get(Deployment, "a").status.conditions
    assert "ProgressDeadlineExceeded" in [each.reason for each in conditions]


async def test_nodes_credentials_and_watches_survive_a_jump_of_years(pyb: Pyb) -> None:
    await pyb.aio.apply(manifest("v1", "Pod", **template("sleep", "900")["spec"]))
    await pyb.aio.wait(Pod, "a", "Ready")
    account = await pyb.aio.kubeconfig_of("reader")
    await pyb.aio.kubectl(
        "create",
        "rolebinding",
        "a",
        "--clusterrole=view",
        f"--serviceaccount={pyb.namespace}:reader",
    )
    waiting = asyncio.create_task(pyb.aio.wait(ConfigMap, "a", "create"))
    await pyb.aio.clock.advance(timedelta(days=20 * 365))
    await pyb.aio.apply(manifest("v1", "ConfigMap"))
    created = (await waiting).metadata.creation_timestamp
    assert pyb.aio.clock.now() - HOUR < created <= pyb.aio.clock.now()
    async with connect(account) as client:
        assert (await client.get(Pod, "a", pyb.namespace)).status.phase == "Running"
    assert await pyb.aio.exec("a", "echo", "hello") == "hello\n"
    (node,) = await pyb.aio.list(Node)
    (ready,) = (each for each in node.status.conditions if each.type == "Ready")
    assert (ready.status, node.spec.taints) == ("True", ())
    assert ready.last_transition_time <= SystemClock().now()


def test_another_cluster_keeps_its_own_time(pyb: Pyb, pyb_factory: Clusters) -> None:
    pyb.clock.advance("48h")
    with pyb_factory(nodes=0) as other, other.namespace() as there:
        pyb.clock.advance("48h")
        there.apply(manifest("v1", "ConfigMap"))
        assert there.get(ConfigMap, "a").metadata.creation_timestamp <= SystemClock().now()


def test_an_hpa_scales_simulated_pods_down_after_its_window(pyb_factory: Clusters) -> None:
    pods = template("true")
    pods["metadata"]["annotations"] = {"simulated.pybernetes.io/cpu": "10m"}
    cpu = {"name": "cpu", "target": {"type": "AverageValue", "averageValue": "100m"}}
    hpa = manifest(
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        scaleTargetRef={"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"},
        maxReplicas=5,
        metrics=[{"type": "Resource", "resource": cpu}],
        behavior={"scaleDown": {"stabilizationWindowSeconds": HOUR_S}},
    )
    with pyb_factory(nodes=0, simulated_nodes=1) as cluster:
        pyb = cluster.namespace()
        pyb.apply(deployment(pods, replicas=3))
        pyb.settle()
        pyb.apply(hpa)
        pyb.clock.advance("30m")
        assert len(pyb.list(Pod)) == 3
        pyb.clock.advance("31m")
        assert len(pyb.list(Pod)) == 1


def test_a_copy_continues_from_the_time_of_its_snapshot(pyb_factory: Clusters) -> None:
    with pyb_factory(nodes=0) as original, original.namespace() as pyb:
        pyb.clock.advance("48h")
        pods = template("true", restartPolicy="Never")
        pyb.apply(manifest("batch/v1", "Job", template=pods, activeDeadlineSeconds=HOUR_S))
        snapshot = pyb.snapshot()
    with pyb_factory.restore(snapshot) as copy:
        copy.clock.advance("1h")
        conditions = copy.in_namespace(snapshot.namespace).get(Job, "a").status.conditions
        assert "DeadlineExceeded" in [each.reason for each in conditions]


def test_a_cluster_that_is_not_dedicated_has_no_clock(pyb: Pyb, pyb_factory: Clusters) -> None:
    with (
        pyb_factory.existing(pyb.cluster.kubeconfig) as other,
        pytest.raises(ValueError, match="clock: needs a dedicated cluster"),
    ):
        other.in_namespace("default").clock.advance(1)
