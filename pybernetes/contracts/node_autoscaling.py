"""The names that the node autoscaler shares with users and with `pybernetes why`.

Source: Cluster Autoscaler's FAQ.
"""

from typing import Final

SAFE_TO_EVICT: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict"
"""Pod annotation: "false" keeps the pod's node.

"true" allows evicting a pod that has local storage, or no controller.
"""
SAFE_TO_EVICT_LOCAL_VOLUMES: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
"""Pod annotation: the names of the volumes that do not keep the pod's node, separated by commas."""
SCALE_DOWN_DISABLED: Final = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
"""Node annotation: "true" keeps the node."""
TO_BE_DELETED: Final = "ToBeDeletedByClusterAutoscaler"
"""The taint of a node that is being drained; its value is the Unix time when that began."""
SCALE_DOWN_STATUS: Final = "pybernetes.io/scale-down-status"
"""Node annotation: why the autoscaler keeps the node, or that it is removing it."""
SCALE_DOWN_FAILED: Final = "pybernetes.io/scale-down-failed"
"""Node annotation: a checksum of the cluster's workloads when its last drain was given up."""
NOT_TRIGGERED: Final = "NotTriggerScaleUp"
"""The reason of the event on a pod for which no node is added."""
