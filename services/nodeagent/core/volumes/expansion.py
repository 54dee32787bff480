"""Decides whether a node expands a volume, and what it then writes to the PVC's status. Pure.

An expansion has two halves. A resizer grows the disk and the PV, and marks the PVC
`NodeResizePending`. The node then has the volume's plugin grow the file system.

Source: Kubernetes pkg/volume/util (resize_util.go, operationexecutor/node_expander.go).
"""

from collections.abc import Iterable, Iterator
from datetime import datetime
from enum import Enum, auto
from typing import Final

from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.contracts import local_volumes
from pybernetes.machinery import quantity, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes

from ..pods.environment import References
from .kinds import Content, Csi, Local

NOT_REQUIRED: Final = "volume.kubernetes.io/node-expansion-not-required"
"""The annotation with which a resizer tells nodes that it has done the whole expansion."""
_ERROR_CONDITION: Final = "NodeResizeError"
_RESIZE_CONDITIONS: Final = (
    "Resizing",
    "FileSystemResizePending",
    "ControllerResizeError",
    _ERROR_CONDITION,
)


class Cause(Enum):
    """Why an expansion failed."""

    TRANSIENT = auto()
    """The plugin was not reached. All other causes are final, and are shown on the PVC."""
    UNSUPPORTED = auto()
    """The CSI driver lacks the capability."""
    IN_USE = auto()
    """The CSI driver cannot expand a volume that pods use."""
    INFEASIBLE = auto()
    """The volume cannot have this size."""
    OTHER = auto()


class ExpansionError(Exception):
    """A volume was not expanded."""

    def __init__(self, message: str, cause: Cause = Cause.OTHER) -> None:
        super().__init__(message)
        self.cause = cause


@dataclass(frozen=True, slots=True, kw_only=True)
class Expandable:
    """A pod's volume whose plugin can expand it."""

    pod: Pod
    content: Csi | Local
    pvc: PersistentVolumeClaim
    pv_size: str
    read_only: bool
    """Whether the pod asks for the PVC read-only; the PV's own flag does not count."""

    def is_larger_than(self, size: str) -> bool:
        """Return whether the PV has grown beyond a size; never beyond an unknown one."""
        return 0 < quantity.parse(size) < quantity.parse(self.pv_size)


@dataclass(frozen=True, slots=True, kw_only=True)
class Attempt:
    """What a node does about a PV that has grown."""

    size: str
    calls_plugin: bool
    is_recorded: bool
    """Whether the PVC's status already shows the expansion as finished."""
    tracks_progress: bool
    """Whether the PVC shows progress and errors. It does not if an old resizer has grown it."""


def expandable_volumes(
    pod: Pod, contents: Iterable[Content], references: References
) -> Iterator[Expandable]:
    """Yield a pod's CSI and local PVs, except those that our own controller expands by itself."""
    for content in contents:
        if not isinstance(content, Csi | Local) or not content.volume:
            continue
        volume = next(volume for volume in pod.spec.volumes if volume.name == content.name)
        pvc = references.claims[volumes.claim_name(pod, volume)]
        pv = references.persistent_volumes[content.volume]
        assert pvc is not None
        assert pv is not None
        if pv.metadata.annotations.get(volumes.PROVISIONED_BY) == local_volumes.PROVISIONER:
            continue
        source = volume.persistent_volume_claim
        yield Expandable(
            pod=pod,
            content=content,
            pvc=pvc,
            pv_size=pv.spec.capacity.get("storage", "0"),
            read_only=source is not None and source.read_only,
        )


def size_of(pvc: PersistentVolumeClaim) -> str:
    """Return the size that a PVC's status shows."""
    return pvc.status.capacity.get("storage", "0")


def plan_attempt(pvc: PersistentVolumeClaim, pv_size: str) -> Attempt:
    """Decide about a PV that has grown.

    Kubernetes: `checkForRecoveryFromExpansion`, `runPreCheck`.
    """
    progress = pvc.status.allocated_resource_statuses.get("storage", "")
    tracks_progress = bool(progress or pvc.status.allocated_resources)
    size = pvc.status.allocated_resources.get("storage", "0") if tracks_progress else pv_size
    is_recorded = not progress and quantity.parse(size_of(pvc)) >= quantity.parse(size)
    # The first node that expands a shared volume finishes the PVC, but the others must follow.
    is_shared = "ReadWriteMany" in pvc.spec.access_modes
    follows_other_node = is_recorded and is_shared and NOT_REQUIRED not in pvc.metadata.annotations
    is_due = progress in ("NodeResizePending", "NodeResizeInProgress")
    return Attempt(
        size=size,
        calls_plugin=is_due or follows_other_node or not tracks_progress,
        is_recorded=is_recorded,
        tracks_progress=tracks_progress,
    )


def is_complete(pvc: PersistentVolumeClaim, *, pv_size: str, node_size: str) -> bool:
    """Return whether a node has all that the PVC asks for. A driver may have made the PV larger."""
    attempt = plan_attempt(pvc, pv_size)
    return attempt.is_recorded and quantity.parse(attempt.size) <= quantity.parse(node_size)


def is_abandoned(pvc: PersistentVolumeClaim, attempt: Attempt) -> bool:
    """Return whether the user now requests another size than the one that is attempted."""
    return volumes.requested(pvc) != quantity.parse(attempt.size)


def in_progress_patch(pvc: PersistentVolumeClaim) -> Json:
    """Return the strategic merge patch that precedes the plugin's call.

    Kubernetes: `MarkNodeExpansionInProgress`.
    """
    status = {"allocatedResourceStatuses": {"storage": "NodeResizeInProgress"}}
    return {"metadata": {"resourceVersion": pvc.metadata.resource_version}, "status": status}


def failed_patch(
    pvc: PersistentVolumeClaim, message: str, now: datetime, *, is_infeasible: bool
) -> Json:
    """Return the strategic merge patch after a final error. The first error's message stays.

    Kubernetes: `MarkNodeExpansionInfeasible`, `MarkNodeExpansionFailedCondition`.
    """
    status: Json = {}
    if is_infeasible:
        status["allocatedResourceStatuses"] = {"storage": "NodeResizeInfeasible"}
    conditions = {condition.type: condition.status for condition in pvc.status.conditions}
    if conditions.get(_ERROR_CONDITION) != "True":
        condition = {
            "type": _ERROR_CONDITION,
            "status": "True",
            "lastTransitionTime": timestamps.format(now),
            "message": f"failed to expand pvc with {message}",
        }
        status["conditions"] = [condition]
    return {"status": status}


def finished_patch(pvc: PersistentVolumeClaim, size: str) -> Json:
    """Return the strategic merge patch after a success.

    Kubernetes: `MarkNodeExpansionFinishedWithRecovery`, `MarkFSResizeFinished`.
    """
    has_other_statuses = bool(pvc.status.allocated_resource_statuses.keys() - {"storage"})
    status: Json = {
        "capacity": {"storage": size},
        "allocatedResourceStatuses": {"storage": None} if has_other_statuses else None,
    }
    deletions = [
        {"$patch": "delete", "type": condition.type}
        for condition in pvc.status.conditions
        if condition.type in _RESIZE_CONDITIONS
    ]
    if deletions:
        status["conditions"] = deletions
    return {"metadata": {"resourceVersion": pvc.metadata.resource_version}, "status": status}
