"""HPA and VPA with real pods."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import Pod
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.pytest import Cluster, Clusters
from pybernetes.services.controller.app import start
from pybernetes.services.controller.config import Config
from tests.support.local_cluster import load_images
from tests.support.python_image import python_archive

AUTOSCALING = ("horizontal-pod-autoscaler", "vertical-pod-autoscaler")

WORKER = """
import os, time
is_busy = not os.path.exists("/state/idle")
while not os.path.exists("/state/idle"):
    pass
time.sleep(0 if is_busy else 900)
"""
"""A script that exits when the file /state/idle appears.

The restarted container is idle and has no CPU usage yet.
"""
WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: main
          image: python:3.14-slim
          command: [python3, -c, {program}]
          resources: {{requests: {{cpu: 100m}}}}
          volumeMounts: [{{name: state, mountPath: /state}}]
      volumes: [{{name: state, hostPath: {{path: /state}}}}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{name: web}}
spec:
  scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: web}}
  maxReplicas: 2
  metrics:
    - type: Resource
      resource: {{name: cpu, target: {{type: Utilization, averageUtilization: 80}}}}
  behavior:
    scaleDown: {{stabilizationWindowSeconds: 0}}
"""


@pytest.fixture(scope="module")
def cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    """A cluster without the autoscaling controllers, which the tests run with short sync
    periods.
    """
    controllers = ["*", *(f"-{name}" for name in AUTOSCALING)]
    with pyb_factory(controllers=controllers) as started:
        yield load_images(started, python_archive())


class _Done(Exception):
    pass


@pytest.fixture
async def fast_autoscalers(cluster: Cluster) -> AsyncIterator[None]:
    """Run the HPA and VPA controllers with a sync period of 0.5 s."""
    assert cluster.spec is not None
    config = _config(cluster.spec)
    try:
        async with AsyncExitStack() as resources, asyncio.TaskGroup() as tasks:
            service = await start(config, tasks, resources)
            yield
            await service.drain()
            raise _Done
    except* _Done:
        pass


def _config(spec: ClusterSpec) -> Config:
    return Config(
        listen="127.0.0.1:0",
        apiserver=f"127.0.0.1:{spec.ports['apiserver-grpc']}",
        leader_elect=False,
        controllers=AUTOSCALING,
        horizontal_pod_autoscaler_sync_period_s=0.5,
        horizontal_pod_autoscaler_cpu_initialization_period_s=0,
        vertical_pod_autoscaler_sync_period_s=0.5,
        tls_ca=spec.pki / "ca.crt",
        tls_cert=spec.pki / "controller.crt",
        tls_key=spec.pki / "controller.key",
    )


@pytest.mark.usefixtures("fast_autoscalers")
async def test_hpa_scales_up_under_load_and_down_when_idle(cluster: Cluster) -> None:
    with cluster.namespace() as pyb:
        await pyb.aio.apply(WEB.format(program=json.dumps(WORKER)))
        await pyb.aio.wait(Deployment, "web", lambda web: web.status.ready_replicas == 2)
        (cluster.spec.data_dir / "nodes/node-1/host-paths/state/idle").touch()
        await pyb.aio.wait(Deployment, "web", lambda web: web.status.replicas == 1)
        hpa = await pyb.aio.get(HorizontalPodAutoscaler, "web")
        assert hpa.status.desired_replicas == 1


SLEEPER = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  selector: {matchLabels: {app: idle}}
  template:
    metadata: {labels: {app: idle}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: main
          image: shell:1
          command: [sleep, "900"]
          resources: {requests: {cpu: 500m, memory: 1Gi}}
---
apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: idle}
spec:
  targetRef: {apiVersion: apps/v1, kind: Deployment, name: idle}
  updatePolicy: {updateMode: InPlaceOrRecreate}
  resourcePolicy:
    containerPolicies: [{containerName: main, maxAllowed: {memory: 100Mi}}]
"""


@pytest.mark.usefixtures("fast_autoscalers")
async def test_vpa_resizes_in_place_and_sets_the_requests_of_new_pods(
    cluster: Cluster,
) -> None:
    recommended = {"cpu": "25m", "memory": "100Mi"}
    with cluster.namespace() as pyb:
        await pyb.aio.apply(SLEEPER)
        await pyb.aio.wait(Deployment, "idle", "Available")
        (pod,) = await pyb.aio.list(Pod, "app=idle")
        resized = await pyb.aio.wait(
            Pod, pod.metadata.name, lambda now: requests(now) == recommended
        )
        assert resized.metadata.uid == pod.metadata.uid
        (status,) = resized.status.container_statuses
        assert status.restart_count == 0
        await pyb.aio.delete(Pod, pod.metadata.name)
        await pyb.aio.settle()
        (other,) = await pyb.aio.list(Pod, "app=idle")
        assert other.metadata.uid != pod.metadata.uid
        assert requests(other) == recommended
        assert "vpaUpdates" in other.metadata.annotations


def requests(pod: Pod) -> dict[str, str]:
    return pod.spec.containers[0].resources.requests
