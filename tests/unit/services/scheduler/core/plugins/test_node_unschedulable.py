"""The NodeUnschedulable scheduler plugin."""

from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.node_unschedulable import NodeUnschedulable
from tests.support.builders import node, pod


def test_a_cordoned_node_takes_only_pods_that_tolerate_it() -> None:
    cordoned = NodeInfo("node-1", node(unschedulable=True))
    rejection = NodeUnschedulable().filter(PodInfo.of(pod()), cordoned)
    assert rejection is not None
    assert rejection.reasons == ("node(s) were unschedulable",)
    tolerant = pod(tolerations=[{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}])
    assert NodeUnschedulable().filter(PodInfo.of(tolerant), cordoned) is None
    assert NodeUnschedulable().filter(PodInfo.of(pod()), NodeInfo("n", node())) is None
