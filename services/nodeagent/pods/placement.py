"""Checks that a pod belongs on this node, as the scheduler should have made sure.

A default node checks only the affinity of a pod that has bypassed the scheduler. A strict node
checks what a kubelet does. Source: kubelet, pkg/kubelet/lifecycle/predicate.go, and
pkg/volume/util (CheckNodeAffinity).
"""

from collections.abc import Iterable

from pybernetes.api.core_v1 import PersistentVolume, Pod

from ..config import Config
from ..core.pods import forgiven
from ..core.pods.admission import (
    affinity_refusal,
    is_admitted,
    needs_affinity_check,
    taint_refusal,
)
from ..core.pods.mirrors import is_static
from ..core.pods.restarts import NOT_MOUNTED
from ..core.volumes.pvc import excludes_node, needs_node_check
from ..runtime.protocol import Rejected, StartError
from .references import ReferenceReader


async def check_node(pod: Pod, config: Config, reader: ReferenceReader) -> None:
    """Raise Rejected if a new pod selects other nodes, or does not tolerate a NoExecute taint."""
    checks_all = config.strict and not (is_static(pod) or is_admitted(pod))
    if not (checks_all or needs_affinity_check(pod)):
        return
    node = await reader.node(config.node_name)
    rejection = affinity_refusal(pod, node)
    if rejection is None and checks_all:
        rejection = taint_refusal(pod, node)
    if rejection is not None:
        raise Rejected(rejection.message, rejection.reason)


async def check_volumes(
    pvs: Iterable[PersistentVolume | None], config: Config, reader: ReferenceReader
) -> list[str]:
    """Return a message for each PV that excludes this node; a strict node raises StartError."""
    pinned = [pv for pv in pvs if pv is not None and needs_node_check(pv)]
    if not pinned:
        return []
    node = await reader.node(config.node_name)
    names = [pv.metadata.name for pv in pinned if excludes_node(pv, node)]
    if names and config.strict:
        failure = f'MountVolume.NodeAffinity check failed for volume "{names[0]}"'
        text = f"{failure} : no matching NodeSelectorTerms"
        raise StartError(NOT_MOUNTED, text, event="FailedMount")
    return [forgiven.misplaced_volume(name, config.node_name) for name in names]
