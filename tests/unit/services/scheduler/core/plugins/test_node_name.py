"""The NodeName scheduler plugin."""

from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.node_name import NodeName
from tests.support.builders import node, pod


def test_pod_with_node_name_fits_only_that_node() -> None:
    node_info = NodeInfo("node-1", node("node-1"))
    assert NodeName().filter(PodInfo.of(pod()), node_info) is None
    assert NodeName().filter(PodInfo.of(pod(node="node-1")), node_info) is None
    rejection = NodeName().filter(PodInfo.of(pod(node="node-2")), node_info)
    assert rejection is not None
    assert rejection.reasons == ("node(s) didn't match the requested node name",)
