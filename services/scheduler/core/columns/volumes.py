"""The vectorised form of the VolumeBinding plugin.

Only bound PVCs are checked for all nodes at once. Unbound ones need the plugin, node by node.
"""

import numpy as np

from ..framework import PodInfo, Rejection
from ..plugins.volume_binding import NAME, VolumeBinding
from ..volumes import NO_VOLUME, NODE_CONFLICT
from .nodes import match_any_term
from .results import FilterResults
from .table import Ints, Scores, Table

_MISSING_VOLUME = Rejection(NAME, (NO_VOLUME,), is_final=True)
_AFFINITY_CONFLICT = Rejection(NAME, (NODE_CONFLICT,), is_final=True)


class VolumeBindingForm:
    """The vectorised form of VolumeBinding."""

    is_rechecked_per_node = True
    """Has the plugin also check the nodes rejected here: unbound PVCs may add another reason."""
    scores_per_node = True
    """Tells the scheduler that `scores` is too slow to call for all nodes."""

    def __init__(self, plugin: VolumeBinding) -> None:
        self._plugin = plugin
        self._volumes = plugin.volumes

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject the nodes outside the node affinity of the pod's bound PVs.

        Returns True if filtering is complete, and False if the pod has unbound PVCs, for which the
        plugin must still check each node.
        """
        if not pod.claims:
            return True
        for volume in self._volumes.bound_volumes(pod.pod):
            if volume is None:  # the PVC's PV does not exist, so no node fits
                filtered.reject(np.ones(len(table), np.bool_), _MISSING_VOLUME)
                break
            affinity = volume.spec.node_affinity
            if affinity is not None and affinity.required is not None:
                is_match = match_any_term(affinity.required.node_selector_terms, table)
                filtered.reject(~is_match, _AFFINITY_CONFLICT)
        return not self._volumes.has_unbound(pod.pod)

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Return the plugin's score for each of the nodes in `rows`; 0 if it is 0 for all.

        Only unbound PVCs affect the score. A pod with those gets just a sample of the nodes, so
        calling the plugin for each is affordable.
        """
        if not (pod.claims and self._volumes.has_unbound(pod.pod)):
            return 0
        return np.array(
            [self._plugin.score(pod, table.nodes[row]) for row in rows.tolist()], np.int64
        )
