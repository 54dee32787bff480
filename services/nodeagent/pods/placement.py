"""Checks that a pod belongs on this node, as the scheduler should have made sure.

Source: kubelet, pkg/kubelet/lifecycle/predicate.go, and pkg/volume/util (CheckNodeAffinity).
"""

from collections.abc import Iterable

from pybernetes.api.core_v1 import PersistentVolume, Pod

from ..core.pods.admission import affinity_refusal, is_admitted, taint_refusal
from ..core.pods.mirrors import is_static
from ..core.pods.restarts import NOT_MOUNTED
from ..core.volumes.pvc import affinity_error, excludes_node, needs_node_check
from ..runtime.protocol import Rejected, StartError
from .references import ReferenceReader


async def check_node(pod: Pod, node_name: str, reader: ReferenceReader) -> None:
    """Raise Rejected if a new pod selects other nodes, or does not tolerate a NoExecute taint."""
    if is_static(pod) or is_admitted(pod):
        return
    node = await reader.node(node_name)
    if rejection := affinity_refusal(pod, node) or taint_refusal(pod, node):
        raise Rejected(rejection.message, rejection.reason)


async def check_volumes(
    pvs: Iterable[PersistentVolume | None], node_name: str, reader: ReferenceReader
) -> None:
    """Raise StartError if the node affinity of a PV excludes this node."""
    pinned = [pv for pv in pvs if pv is not None and needs_node_check(pv)]
    if not pinned:
        return
    node = await reader.node(node_name)
    for pv in pinned:
        if excludes_node(pv, node):
            error = affinity_error(pv, "no matching NodeSelectorTerms")
            raise StartError(NOT_MOUNTED, str(error), event=error.event)
