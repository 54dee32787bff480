"""PDBs with the Eviction API and `kubectl drain`."""

from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.machinery.errors import BadRequest, TooManyRequests
from pybernetes.pytest import Cluster, Clusters, Pyb


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=2, runtime="fake") as cluster:
        yield cluster


def deploy(
    pyb: Pyb, replicas: int, pdb_spec: dict[str, Any], *, app: str = "web", host_port: int = 0
) -> PodDisruptionBudget:
    """Create a Deployment and its PDB, and wait until the PDB counts all pods as healthy."""
    selector = {"matchLabels": {"app": app}}
    ports = [{"containerPort": 80, "hostPort": host_port}]
    container = {"name": "c", "image": "web", "ports": ports if host_port else []}
    pod = {"terminationGracePeriodSeconds": 0, "containers": [container]}
    template = {"metadata": {"labels": {"app": app}}, "spec": pod}
    spec = {"replicas": replicas, "selector": selector, "template": template}
    meta = {"name": "web"}
    pyb.apply({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta, "spec": spec})
    pyb.apply(
        {
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": meta,
            "spec": {"selector": selector, **pdb_spec},
        }
    )
    pyb.wait(Deployment, "web", lambda found: found.status.ready_replicas == replicas)
    return pyb.wait(
        PodDisruptionBudget, "web", lambda found: found.status.current_healthy == replicas
    )


def evict(pyb: Pyb, name: str, body_name: str = "") -> None:
    async def post_eviction() -> None:
        client = (await pyb.cluster.access()).client
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": body_name or name},
        }
        await client.create_raw(
            Pod.resource, eviction, pyb.namespace, subresource="eviction", name=name
        )

    pyb.cluster.run(post_eviction())


def test_min_available_blocks_eviction_until_a_second_pod_is_ready(pyb: Pyb) -> None:
    assert deploy(pyb, 1, {"minAvailable": 1}).status.disruptions_allowed == 0
    [only] = pyb.list(Pod)
    with pytest.raises(TooManyRequests, match="violate the pod's disruption budget"):
        evict(pyb, only.metadata.name)
    with pytest.raises(BadRequest, match="name in URL does not match"):
        evict(pyb, only.metadata.name, body_name="other")
    pyb.kubectl("scale", "deployment/web", "--replicas=2")
    pyb.wait(PodDisruptionBudget, "web", "DisruptionAllowed")
    evict(pyb, only.metadata.name)
    pyb.settle()
    assert only.metadata.uid not in [pod.metadata.uid for pod in pyb.list(Pod)]
    status = pyb.get(PodDisruptionBudget, "web").status
    assert (status.current_healthy, status.disruptions_allowed) == (2, 1)
    assert status.disrupted_pods == {}


def test_eviction_is_rejected_until_the_pdb_allows_it(pyb: Pyb) -> None:
    deploy(pyb, 3, {"minAvailable": 3})
    name = pyb.list(Pod)[0].metadata.name

    def change(spec: str) -> None:
        pyb.kubectl("patch", "pdb/web", "--type=merge", f'-p={{"spec":{spec}}}')
        pyb.settle()

    for blocking, allowing in (
        ('{"minAvailable":3}', '{"minAvailable":2}'),
        ('{"minAvailable":null,"maxUnavailable":0}', '{"maxUnavailable":"34%"}'),
    ):
        change(blocking)
        with pytest.raises(TooManyRequests) as raised:
            evict(pyb, name)
        assert raised.value.details["causes"][0]["reason"] == "DisruptionBudget"
        change(allowing)
        evict(pyb, name)
        pyb.settle()
        name = pyb.list(Pod)[0].metadata.name


@pytest.mark.parametrize(
    ("policy", "is_evicted"), [("IfHealthyBudget", False), ("AlwaysAllow", True)]
)
def test_unhealthy_pod_eviction_policy_applies_to_unready_pods(
    pyb: Pyb, policy: str, is_evicted: bool
) -> None:
    metadata = {"name": "stuck", "labels": {"app": "web"}}
    spec = {"nodeSelector": {"no": "where"}, "containers": [{"name": "c", "image": "web"}]}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    conditions = '[{"type":"Ready","status":"False"}]'
    status = f'-p={{"status":{{"phase":"Running","conditions":{conditions}}}}}'
    pyb.kubectl("patch", "pod/stuck", "--subresource=status", status)
    pdb = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}}
    selector = {"matchLabels": {"app": "web"}}
    rules = {"minAvailable": 1, "selector": selector, "unhealthyPodEvictionPolicy": policy}
    pyb.apply({**pdb, "spec": rules})
    pyb.settle()
    if is_evicted:
        evict(pyb, "stuck")
    else:
        with pytest.raises(TooManyRequests):
            evict(pyb, "stuck")
    assert len(pyb.list(Pod)) == (not is_evicted)


def test_evicted_pod_gets_the_disruption_target_condition(pyb: Pyb) -> None:
    metadata = {"name": "held", "finalizers": ["example.com/hold"]}
    spec = {"containers": [{"name": "c", "image": "web"}]}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    pyb.wait(Pod, "held", "Ready")
    evict(pyb, "held")
    terminating = pyb.get(Pod, "held")
    assert terminating.metadata.deletion_timestamp is not None
    [condition] = [
        each for each in terminating.status.conditions if each.type == "DisruptionTarget"
    ]
    assert (condition.status, condition.reason) == ("True", "EvictionByEvictionAPI")
    pyb.kubectl(
        "patch", "pod/held", "--type=json", '-p=[{"op":"remove","path":"/metadata/finalizers"}]'
    )


def test_pdb_sync_fails_if_the_owner_has_no_scale_subresource(pyb: Pyb) -> None:
    pyb.kubectl("create", "cronjob", "yearly", "--image=web", "--schedule=@yearly")
    owner = pyb.get("cronjob", "yearly")["metadata"]
    ref = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "yearly", "uid": owner["uid"]}
    metadata = {
        "name": "one",
        "labels": {"app": "web"},
        "ownerReferences": [{**ref, "controller": True}],
    }
    spec = {"containers": [{"name": "c", "image": "web"}]}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    pyb.kubectl("create", "pdb", "web", "--selector=app=web", "--max-unavailable=1")
    pyb.settle()
    [condition] = pyb.get(PodDisruptionBudget, "web").status.conditions
    text = "cronjobs.batch does not implement the scale subresource"
    assert (condition.reason, condition.message) == ("SyncFailed", text)


def test_percentage_is_relative_to_the_desired_replicas(pyb: Pyb) -> None:
    status = deploy(pyb, 4, {"maxUnavailable": "25%"}).status
    assert (status.expected_pods, status.desired_healthy, status.disruptions_allowed) == (4, 3, 1)


@pytest.mark.usefixtures("kubectl")
def test_drain_empties_the_node_and_respects_the_pdb(pyb: Pyb) -> None:
    deploy(pyb, 2, {"minAvailable": 1}, app="drained", host_port=80)  # one pod per node
    [node] = {pod.spec.node_name for pod in pyb.list(Pod)[:1]}
    try:
        pyb.kubectl("drain", node, "--pod-selector=app=drained", "--timeout=90s")
        remaining = [pod for pod in pyb.list(Pod) if pod.spec.node_name == node]
        assert remaining == []
    finally:
        pyb.kubectl("uncordon", node)
    pyb.wait(Deployment, "web", lambda found: found.status.ready_replicas == 2)
