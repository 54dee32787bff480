"""DaemonSets, as exercised by the conformance suite and kubectl."""

from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.apps_v1 import ControllerRevision, DaemonSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb

NODES = {"node-1", "node-2", "node-3"}


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters, kubectl: None) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake", nodes=3) as started:
        yield started


def agent(image: str = "v1", strategy: Json | None = None, **spec: Any) -> Json:
    spec = {"containers": [{"name": "main", "image": image}], **spec}
    template = {"metadata": {"labels": {"app": "agent"}}, "spec": spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": "agent"},
        "spec": {
            "selector": {"matchLabels": {"app": "agent"}},
            "template": template,
            **({"updateStrategy": strategy} if strategy else {}),
        },
    }


def pods(pyb: Pyb) -> dict[str, Pod]:
    """Return the pods by node, asserting at most one per node."""
    pyb.settle()
    agent_pods = pyb.list(Pod, "app=agent")
    by_node = {pod.spec.node_name: pod for pod in agent_pods}
    assert len(by_node) == len(agent_pods)
    return by_node


def names(by_node: dict[str, Pod]) -> set[str]:
    return {pod.metadata.name for pod in by_node.values()}


def test_every_node_gets_a_pod_and_lost_pods_are_replaced(pyb: Pyb) -> None:
    pyb.apply(agent())
    first = pods(pyb)
    assert first.keys() == NODES
    pyb.delete(Pod, first["node-1"].metadata.name)
    failed = first["node-2"].metadata.name
    failure = '{"status": {"phase": "Failed"}}'
    pyb.kubectl("patch", "pod", failed, "--subresource=status", "--type=merge", f"-p={failure}")
    second = pods(pyb)
    assert second.keys() == NODES
    assert names(first) & names(second) == {first["node-3"].metadata.name}
    status = pyb.get(DaemonSet, "agent").status
    assert (status.desired_number_scheduled, status.number_available) == (3, 3)


def test_pods_follow_node_label_and_taint_changes(pyb: Pyb) -> None:
    pyb.apply(agent(nodeSelector={"color": "blue"}))
    assert pods(pyb) == {}
    pyb.kubectl("label", "node", "node-1", "node-2", "color=blue")
    assert pods(pyb).keys() == {"node-1", "node-2"}
    pyb.kubectl("taint", "node", "node-2", "ill=yes:NoExecute")
    assert pods(pyb).keys() == {"node-1"}
    pyb.kubectl("taint", "node", "node-2", "ill-")
    assert pods(pyb).keys() == {"node-1", "node-2"}
    pyb.kubectl("label", "node", "node-1", "node-2", "color-")
    assert pods(pyb) == {}
    assert pyb.get(DaemonSet, "agent").status.desired_number_scheduled == 0


def test_kubectl_rolls_out_and_back(pyb: Pyb) -> None:
    pyb.apply(agent())
    assert "successfully rolled out" in pyb.kubectl("rollout", "status", "ds/agent")
    pyb.kubectl("set", "image", "ds/agent", "main=v2")
    assert "3 new pods have been updated" in pyb.kubectl("rollout", "status", "ds/agent")
    second = pods(pyb)
    assert {pod.spec.containers[0].image for pod in second.values()} == {"v2"}
    history = pyb.kubectl("rollout", "history", "ds/agent").splitlines()
    assert [line.split()[0] for line in history[2:] if line] == ["1", "2"]
    pyb.kubectl("rollout", "undo", "ds/agent", "--to-revision=2")
    assert names(pods(pyb)) == names(second)  # revision 2 is already current
    pyb.kubectl("rollout", "undo", "ds/agent")
    third = pods(pyb)
    assert {pod.spec.containers[0].image for pod in third.values()} == {"v1"}
    numbers = sorted(each.revision for each in pyb.list(ControllerRevision))
    assert numbers == [2, 3]


def test_rolling_back_a_stuck_rollout_keeps_the_healthy_pods(pyb: Pyb) -> None:
    pyb.apply(agent())
    first = pods(pyb)
    pyb.apply(agent("v2", schedulerName="nobody"))
    stuck = pods(pyb)
    assert len(names(first) & names(stuck)) == 2
    pyb.apply(agent())
    last = pods(pyb)
    assert last.keys() == NODES
    assert len(names(first) & names(last)) == 2


def test_max_surge_keeps_a_pod_on_every_node(pyb: Pyb) -> None:
    surge = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    pyb.apply(agent(strategy=surge))
    first = pods(pyb)
    pyb.apply(agent("v2", strategy=surge, schedulerName="nobody"))
    pyb.settle()
    assert names(first) < {pod.metadata.name for pod in pyb.list(Pod, "app=agent")}
    last = agent("v3", strategy=surge)
    pyb.apply({**last, "spec": {**last["spec"], "minReadySeconds": 1}})
    pyb.kubectl("rollout", "status", "ds/agent", "--timeout=90s")
    assert {pod.spec.containers[0].image for pod in pods(pyb).values()} == {"v3"}


def test_drain_leaves_daemonset_pods_running(pyb: Pyb) -> None:
    pyb.apply(agent())
    first = pods(pyb)
    try:
        pyb.kubectl("drain", "node-1", "--ignore-daemonsets", "--timeout=90s")
        pyb.apply(agent("v2"))
        assert pods(pyb).keys() == first.keys()
        assert pyb.get(Node, "node-1").spec.unschedulable
    finally:
        pyb.kubectl("uncordon", "node-1")


def test_orphaned_pods_and_revisions_are_adopted(pyb: Pyb) -> None:
    pyb.apply(agent())
    first = pods(pyb)
    pyb.kubectl("delete", "ds", "agent", "--cascade=orphan")
    pyb.apply(agent())
    assert names(pods(pyb)) == names(first)
    (revision,) = pyb.list(ControllerRevision)
    owner = pyb.get(DaemonSet, "agent")
    assert [ref.uid for ref in revision.metadata.owner_references] == [owner.metadata.uid]
    pyb.delete(DaemonSet, "agent")
    assert pods(pyb) == {}
    assert pyb.list(ControllerRevision) == []


def test_controller_revisions_can_be_created_and_deleted_manually(pyb: Pyb) -> None:
    pyb.apply(agent())
    first = pods(pyb)
    (revision,) = pyb.list("controllerrevisions")
    meta = revision["metadata"]
    copied = {key: meta[key] for key in ("labels", "ownerReferences")}
    pyb.apply({**revision, "metadata": {**copied, "name": "agent-other"}, "revision": 2})
    pyb.settle()
    assert len(pyb.list(ControllerRevision)) == 2
    pyb.delete(ControllerRevision, meta["name"])
    assert names(pods(pyb)) == names(first)
    assert [each.metadata.name for each in pyb.list(ControllerRevision)] == ["agent-other"]
    pyb.apply(agent("v2"))
    assert names(pods(pyb)).isdisjoint(names(first))
    assert sorted(each.revision for each in pyb.list(ControllerRevision)) == [2, 3]
