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
def two_nodes(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=2, runtime="fake") as cluster:
        yield cluster


@pytest.fixture
def space(two_nodes: Cluster) -> Iterator[Pyb]:
    with two_nodes.namespace() as pyb:
        yield pyb


def deploy(
    pyb: Pyb, replicas: int, share: dict[str, Any], *, app: str = "web", host_port: int = 0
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
            "spec": {"selector": selector, **share},
        }
    )
    pyb.wait(Deployment, "web", lambda found: found.status.ready_replicas == replicas)
    return pyb.wait(
        PodDisruptionBudget, "web", lambda found: found.status.current_healthy == replicas
    )


def evict(pyb: Pyb, name: str, called: str = "") -> None:
    async def ask() -> None:
        client = (await pyb.cluster.access()).client
        tree = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": called or name}}
        await client.create_raw(
            Pod.resource, tree, pyb.namespace, subresource="eviction", name=name
        )

    pyb.cluster.run(ask())


def test_the_only_pod_stays_until_there_are_two(space: Pyb) -> None:
    assert deploy(space, 1, {"minAvailable": 1}).status.disruptions_allowed == 0
    [only] = space.list(Pod)
    with pytest.raises(TooManyRequests, match="violate the pod's disruption budget"):
        evict(space, only.metadata.name)
    with pytest.raises(BadRequest, match="name in URL does not match"):
        evict(space, only.metadata.name, called="other")
    space.kubectl("scale", "deployment/web", "--replicas=2")
    space.wait(PodDisruptionBudget, "web", "DisruptionAllowed")
    evict(space, only.metadata.name)
    space.settle()
    assert only.metadata.uid not in [pod.metadata.uid for pod in space.list(Pod)]
    status = space.get(PodDisruptionBudget, "web").status
    assert (status.current_healthy, status.disruptions_allowed) == (2, 1)
    assert status.disrupted_pods == {}


def test_an_eviction_waits_until_the_budget_allows_it(space: Pyb) -> None:
    deploy(space, 3, {"minAvailable": 3})
    name = space.list(Pod)[0].metadata.name

    def change(spec: str) -> None:
        space.kubectl("patch", "pdb/web", "--type=merge", f'-p={{"spec":{spec}}}')
        space.settle()

    for refusing, allowing in (
        ('{"minAvailable":3}', '{"minAvailable":2}'),
        ('{"minAvailable":null,"maxUnavailable":0}', '{"maxUnavailable":"34%"}'),
    ):
        change(refusing)
        with pytest.raises(TooManyRequests) as refused:
            evict(space, name)
        assert refused.value.details["causes"][0]["reason"] == "DisruptionBudget"
        change(allowing)
        evict(space, name)
        space.settle()
        name = space.list(Pod)[0].metadata.name


@pytest.mark.parametrize(
    ("policy", "is_evicted"), [("IfHealthyBudget", False), ("AlwaysAllow", True)]
)
def test_a_pod_that_never_got_ready_goes_if_the_policy_says_so(
    space: Pyb, policy: str, is_evicted: bool
) -> None:
    metadata = {"name": "stuck", "labels": {"app": "web"}}
    spec = {"nodeSelector": {"no": "where"}, "containers": [{"name": "c", "image": "web"}]}
    space.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    conditions = '[{"type":"Ready","status":"False"}]'
    status = f'-p={{"status":{{"phase":"Running","conditions":{conditions}}}}}'
    space.kubectl("patch", "pod/stuck", "--subresource=status", status)
    budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}}
    selector = {"matchLabels": {"app": "web"}}
    rules = {"minAvailable": 1, "selector": selector, "unhealthyPodEvictionPolicy": policy}
    space.apply({**budget, "spec": rules})
    space.settle()
    if is_evicted:
        evict(space, "stuck")
    else:
        with pytest.raises(TooManyRequests):
            evict(space, "stuck")
    assert len(space.list(Pod)) == (not is_evicted)


def test_a_pod_says_who_evicted_it(space: Pyb) -> None:
    metadata = {"name": "held", "finalizers": ["example.com/hold"]}
    spec = {"containers": [{"name": "c", "image": "web"}]}
    space.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    space.wait(Pod, "held", "Ready")
    evict(space, "held")
    held = space.get(Pod, "held")
    assert held.metadata.deletion_timestamp is not None
    [found] = [each for each in held.status.conditions if each.type == "DisruptionTarget"]
    assert (found.status, found.reason) == ("True", "EvictionByEvictionAPI")
    space.kubectl(
        "patch", "pod/held", "--type=json", '-p=[{"op":"remove","path":"/metadata/finalizers"}]'
    )


def test_nothing_may_go_while_nobody_knows_how_many_there_should_be(space: Pyb) -> None:
    space.kubectl("create", "cronjob", "yearly", "--image=web", "--schedule=@yearly")
    owner = space.get("cronjob", "yearly")["metadata"]
    ref = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "yearly", "uid": owner["uid"]}
    metadata = {
        "name": "one",
        "labels": {"app": "web"},
        "ownerReferences": [{**ref, "controller": True}],
    }
    spec = {"containers": [{"name": "c", "image": "web"}]}
    space.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    space.kubectl("create", "pdb", "web", "--selector=app=web", "--max-unavailable=1")
    space.settle()
    [found] = space.get(PodDisruptionBudget, "web").status.conditions
    text = "cronjobs.batch does not implement the scale subresource"
    assert (found.reason, found.message) == ("SyncFailed", text)


def test_a_share_is_that_of_all_replicas_asked_for(space: Pyb) -> None:
    status = deploy(space, 4, {"maxUnavailable": "25%"}).status
    assert (status.expected_pods, status.desired_healthy, status.disruptions_allowed) == (4, 3, 1)


@pytest.mark.usefixtures("kubectl")
def test_a_drained_node_is_empty_and_the_budget_was_kept(space: Pyb) -> None:
    deploy(space, 2, {"minAvailable": 1}, app="drained", host_port=80)  # one on each node
    [node] = {pod.spec.node_name for pod in space.list(Pod)[:1]}
    try:
        space.kubectl("drain", node, "--pod-selector=app=drained", "--timeout=20s")
        left = [pod for pod in space.list(Pod) if pod.spec.node_name == node]
        assert left == []
    finally:
        space.kubectl("uncordon", node)
    space.wait(Deployment, "web", lambda found: found.status.ready_replicas == 2)
